package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/reply"
)

// actionTimeout allows an instance 10 s for the token request and 10 s for the archive, plus a
// margin.
const actionTimeout = 25 * time.Second

func newTestCommand() *cobra.Command {
	return newServerActionCommand("test", `Test makes each instance obtain a token for a server, unless it holds one, and use it to
search the archive for a study that does not exist. Nothing is changed.`, "Test a server's token and archive", "0 if the archive accepts the token on every instance, else 1.")
}

func newInvalidateCommand() *cobra.Command {
	return newServerActionCommand("invalidate", `Invalidate deletes the token of a server and obtains a new one. If instances share it,
the first one does so for all. The old token itself stays valid until it expires: to end it
sooner, revoke it at the identity provider.`, "Replace the token of one server", "0 if every instance has a new token, else 1.")
}

// requireServerArg validates the arguments of a command that needs a server name.
func requireServerArg(_ *cobra.Command, args []string) error {
	if len(args) == 0 {
		return errors.New("name a server; orthanc-oauth servers lists them")
	}
	return nil
}

// newServerActionCommand returns a command that makes instances perform an action on one server.
func newServerActionCommand(action, long, short, exitCodeHelp string) *cobra.Command {
	var opts clientOptions
	return opts.configureCommand(&cobra.Command{
		Use:   action + " SERVER [URL...]",
		Short: short,
		Long:  long + "\n\nSERVER is a name in Servers.",
		Example: "  orthanc-oauth " + action + " archive\n" +
			"  orthanc-oauth " + action + " archive --token-file admin.token http://127.0.0.1:8044 --json",
		Args: requireServerArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			return requestAndPrint(cmd, opts, args[1:], serverActionRequest(args[0], action), printActionResults)
		},
	}, actionTimeout, exitCodeHelp)
}

func newClearCommand() *cobra.Command {
	return newReportCommand(&cobra.Command{
		Use:   "clear [URL...]",
		Short: "Delete all tokens",
		Long: `Clear deletes the tokens of all servers, also on the instances that share them. The next
request to each server obtains a new token.`,
		Example: `  orthanc-oauth clear
  orthanc-oauth clear --user admin --password-file pw http://orthanc-1:8042`,
	}, defaultTimeout, "0 if every instance succeeds, else 1.", postRequest("cache/clear"), printActionResults)
}

func newReloadCommand() *cobra.Command {
	return newReportCommand(&cobra.Command{
		Use:   "reload [URL...]",
		Short: "Take a changed configuration into use without a restart",
		Long: `Reload makes instances read their configuration files again. Servers are added, changed
and removed. Unchanged ones keep their tokens, and running transfers finish. If something
is wrong or needs a restart, nothing changes, and the answer says why.`,
		Example: `  orthanc-oauth check /etc/orthanc && orthanc-oauth reload
  orthanc-oauth reload --token-file admin.token http://127.0.0.1:8044`,
	}, actionTimeout, "0 if the files are in use everywhere, else 1.", postRequest("reload"), printActionResults)
}

func newResendCommand() *cobra.Command {
	var opts clientOptions
	return opts.configureCommand(&cobra.Command{
		Use:   "resend [SERVER] [URL...]",
		Short: "Send again what an archive did not get",
		Long: `Resend has Orthanc send again what it could not send to SERVER, or to any server of the
plugin, and what has not arrived since. Use it after an outage: Orthanc itself does not retry.
Jobs that a user has cancelled are not sent. With SERVER, nothing is sent if the name is
unknown, or if the instance is too old to select a server.

The plugin remembers what has failed, also over a restart of Orthanc. It needs version 1.18
of Orthanc's DICOMweb plugin, and does not send the HttpHeaders of a request again. A sidecar
does not know what Orthanc sends.`,
		Example: `  orthanc-oauth resend
  orthanc-oauth resend archive --user admin --password-file pw http://orthanc-1:8042`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && !strings.Contains(args[0], "://") {
				return requestAndPrint(cmd, opts, args[1:], serverActionRequest(args[0], "resend"), printActionResults)
			}
			return requestAndPrint(cmd, opts, args, postRequest("resend"), printActionResults)
		},
	}, actionTimeout, "0 if every instance has begun, or has nothing to send, else 1.")
}

// serverActionRequest returns the request that makes an instance perform an action on one server.
//
// Orthanc decodes a path and then resolves its dot segments, so escaping does not keep a name in
// its place: "servers/../resend" would resend everything. No server can have such a name, so it is
// reported as unknown without a request.
func serverActionRequest(name, action string) instanceRequest[actionResult] {
	if name == "" || strings.HasPrefix(name, ".") || strings.ContainsAny(name, `/\`) {
		return failWithoutRequest("no server of this name is configured; orthanc-oauth servers lists them")
	}
	if action == "resend" && strings.HasSuffix(name, ".") {
		return failWithoutRequest("nothing was sent: Orthanc drops a dot at the end of a name, which could select another server; check the name with orthanc-oauth servers")
	}
	route := "servers/" + url.PathEscape(name) + "/"
	if action == "invalidate" {
		return invalidateRequest(route)
	}
	return postRequest(route + action)
}

func failWithoutRequest(message string) instanceRequest[actionResult] {
	return func(_ *instanceClient, _ context.Context, instance string) actionResult {
		return actionResult{URL: instance, Error: message}
	}
}

func postRequest(route string) instanceRequest[actionResult] {
	return func(c *instanceClient, ctx context.Context, instance string) actionResult {
		return c.postAction(ctx, instance, route)
	}
}

// expiryTolerance is the error allowed when comparing expiry times. They are reported in whole
// seconds, and responses take time to arrive.
const expiryTolerance = 2 * time.Second

// invalidateRequest returns a request that replaces a server's token on one instance at a time. It
// skips an instance whose token is already as new as the last replacement, so a shared token is
// replaced only once. If every instance replaced the token that the previous one had just acquired,
// the fleet would use up its token requests and uploads would fail.
func invalidateRequest(serverRoute string) instanceRequest[actionResult] {
	var mu sync.Mutex
	var newestExpiry time.Time // expiry of the latest replacement token
	return func(c *instanceClient, ctx context.Context, instance string) actionResult {
		mu.Lock()
		defer mu.Unlock()
		if !newestExpiry.IsZero() {
			if current := c.postAction(ctx, instance, serverRoute+"token"); current.OK && !current.tokenExpiresAt().Before(newestExpiry.Add(-expiryTolerance)) {
				return current
			}
		}
		a := c.postAction(ctx, instance, serverRoute+"invalidate")
		if a.OK {
			newestExpiry = a.tokenExpiresAt()
		}
		return a
	}
}

// tokenExpiresAt returns when the reported token expires, or the zero time if the result has no
// token.
func (a actionResult) tokenExpiresAt() time.Time {
	if a.Result == nil {
		return time.Time{}
	}
	return time.Now().Add(time.Duration(a.Result.ExpiresIn) * time.Second)
}

// actionResult is the outcome of an action on one instance.
type actionResult struct {
	URL     string            `json:"url"`
	OK      bool              `json:"ok"`
	Summary string            `json:"summary,omitempty"` // set if the action is not about one server
	Error   string            `json:"error,omitempty"`
	Advice  []string          `json:"do,omitempty"`     // how to fix Error
	Result  *admin.TestResult `json:"result,omitempty"` // set if the action is about one server
}

func (a actionResult) ok() bool { return a.OK }

// postAction sends a POST request to an admin route. Whatever its status code, the response holds
// either a result or an error with its cause and advice.
func (c *instanceClient) postAction(ctx context.Context, instance, route string) actionResult {
	a := actionResult{URL: instance}
	res, err := c.send(ctx, http.MethodPost, instance+"/dicomweb-oauth/"+route)
	if err != nil {
		a.Error = withProxyHint(instance, err).Error()
		return a
	}
	defer res.Body.Close()
	var response struct {
		Data struct {
			reply.ErrorBody
			admin.TestResult
		}
	}
	err = json.NewDecoder(io.LimitReader(res.Body, maxResponseBytes)).Decode(&response)
	failed, result := response.Data.ErrorBody, response.Data.TestResult
	a.OK = res.StatusCode == http.StatusOK && err == nil && failed.ErrorCode == ""
	switch {
	case err != nil:
		a.Error = withProxyHint(instance, fmt.Errorf("the instance answered %s, and not as an orthanc-oauth does", res.Status)).Error()
	case failed.ErrorCode != "":
		a.Error, a.Advice = failed.ErrorCode+": "+failed.Message, failed.Troubleshooting
		if cause, _ := failed.Details["cause"].(string); cause != "" {
			a.Error += ": " + cause
		}
	case result.Server == "":
		a.Summary = result.Summary
	default:
		a.Result = &result
		if result.Archive != nil {
			a.Advice = result.Archive.Troubleshooting
		}
	}
	return a
}

func printActionResults(w io.Writer, instances []actionResult) error {
	t := newTable(w, "INSTANCE", "RESULT", "TOKEN", "WHAT HAPPENED")
	for _, a := range instances {
		result, token, details := "failed", "", a.Error
		if a.OK {
			result, details = "done", a.Summary
		}
		if r := a.Result; r != nil {
			token = "valid for " + (time.Duration(r.ExpiresIn) * time.Second).String()
			details = strings.TrimPrefix(r.Summary+"; "+r.Note, "; ")
		}
		t.addRow(a.URL, result, token, strings.TrimSuffix(details, "; "))
		for _, advice := range a.Advice {
			t.addNote(a.URL + ": do: " + advice)
		}
	}
	return t.print(nil)
}
