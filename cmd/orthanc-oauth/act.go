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

// actTime is what an instance gets that asks for a token, 10 s, and then the archive, 10 s.
const actTime = 25 * time.Second

func newTestCommand() *cobra.Command {
	return newActCommand("test", `Test makes each instance obtain a token for a server, unless it holds one, and use it to
search the archive for a study that does not exist. Nothing is changed.`, "Test a server's token and archive", "0 if the archive accepts the token on every instance, else 1.")
}

func newInvalidateCommand() *cobra.Command {
	return newActCommand("invalidate", `Invalidate deletes the token of a server and obtains a new one. If instances share it,
the first one does so for all. The old token itself stays valid until it expires: to end it
sooner, revoke it at the identity provider.`, "Replace the token of one server", "0 if every instance has a new token, else 1.")
}

// needsServer checks the arguments of a command about one server.
func needsServer(_ *cobra.Command, args []string) error {
	if len(args) == 0 {
		return errors.New("name a server; orthanc-oauth servers lists them")
	}
	return nil
}

// newActCommand returns a command that has instances do something with one server.
func newActCommand(act, long, short, code string) *cobra.Command {
	var opts askOptions
	return opts.command(&cobra.Command{
		Use:   act + " SERVER [URL...]",
		Short: short,
		Long:  long + "\n\nSERVER is a name in Servers.",
		Example: "  orthanc-oauth " + act + " archive\n" +
			"  orthanc-oauth " + act + " archive --token-file admin.token http://127.0.0.1:8044 --json",
		Args: needsServer,
		RunE: func(cmd *cobra.Command, args []string) error {
			return tell(cmd, opts, args[1:], actOnServer(args[0], act), printActed)
		},
	}, actTime, code)
}

func newClearCommand() *cobra.Command {
	return view(&cobra.Command{
		Use:   "clear [URL...]",
		Short: "Delete all tokens",
		Long: `Clear deletes the tokens of all servers, also on the instances that share them. The next
request to each server obtains a new token.`,
		Example: `  orthanc-oauth clear
  orthanc-oauth clear --user admin --password-file pw http://orthanc-1:8042`,
	}, defaultTimeout, "0 if every instance succeeds, else 1.", post("cache/clear"), printActed)
}

func newReloadCommand() *cobra.Command {
	return view(&cobra.Command{
		Use:   "reload [URL...]",
		Short: "Take a changed configuration into use without a restart",
		Long: `Reload makes instances read their configuration files again. Servers are added, changed
and removed. Unchanged ones keep their tokens, and running transfers finish. If something
is wrong or needs a restart, nothing changes, and the answer says why.`,
		Example: `  orthanc-oauth check /etc/orthanc && orthanc-oauth reload
  orthanc-oauth reload --token-file admin.token http://127.0.0.1:8044`,
	}, actTime, "0 if the files are in use everywhere, else 1.", post("reload"), printActed)
}

func newResendCommand() *cobra.Command {
	var opts askOptions
	return opts.command(&cobra.Command{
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
				return tell(cmd, opts, args[1:], actOnServer(args[0], "resend"), printActed)
			}
			return tell(cmd, opts, args, post("resend"), printActed)
		},
	}, actTime, "0 if every instance has begun, or has nothing to send, else 1.")
}

// actOnServer returns the request that has an instance act on one server.
//
// Orthanc decodes a path and then resolves its dot segments, so escaping does not keep a name in
// its place: "servers/../resend" would resend everything. No server can have such a name, so it is
// reported as unknown without a request.
func actOnServer(name, act string) question[acted] {
	if name == "" || strings.HasPrefix(name, ".") || strings.ContainsAny(name, `/\`) {
		return failWithoutRequest("no server of this name is configured; orthanc-oauth servers lists them")
	}
	if act == "resend" && strings.HasSuffix(name, ".") {
		return failWithoutRequest("nothing was sent: Orthanc drops a dot at the end of a name, which could select another server; check the name with orthanc-oauth servers")
	}
	route := "servers/" + url.PathEscape(name) + "/"
	if act == "invalidate" {
		return invalidate(route)
	}
	return post(route + act)
}

func failWithoutRequest(message string) question[acted] {
	return func(_ *instanceClient, _ context.Context, instance string) acted {
		return acted{URL: instance, Error: message}
	}
}

func post(route string) question[acted] {
	return func(c *instanceClient, ctx context.Context, instance string) acted {
		return c.act(ctx, instance, route)
	}
}

// tolerance covers what whole seconds, and an answer on its way, take off the rest of a
// token's life.
const tolerance = 2 * time.Second

// invalidate replaces the token of one server at many instances, one after another.
// Where they share it, the first does so for all. If each replaced what the one before
// had just obtained, the fleet would use up its token requests, and sends would fail.
func invalidate(server string) question[acted] {
	var mu sync.Mutex
	var newest time.Time // when the newest token so far ends
	return func(c *instanceClient, ctx context.Context, instance string) acted {
		mu.Lock()
		defer mu.Unlock()
		if !newest.IsZero() {
			if held := c.act(ctx, instance, server+"token"); held.OK && !held.until().Before(newest.Add(-tolerance)) {
				return held
			}
		}
		a := c.act(ctx, instance, server+"invalidate")
		if a.OK {
			newest = a.until()
		}
		return a
	}
}

// until is when the token that the instance named ends.
func (a acted) until() time.Time {
	if a.Result == nil {
		return time.Time{}
	}
	return time.Now().Add(time.Duration(a.Result.ExpiresIn) * time.Second)
}

// acted is what came of it at one instance.
type acted struct {
	URL    string            `json:"url"`
	OK     bool              `json:"ok"`
	Said   string            `json:"summary,omitempty"` // where it is about no server
	Error  string            `json:"error,omitempty"`
	Do     []string          `json:"do,omitempty"`     // about Error
	Result *admin.TestResult `json:"result,omitempty"` // where it is about a server
}

func (a acted) ok() bool { return a.OK }

// act sends a POST. Its answer is a result, of whatever status, or an error with its
// cause and what to do.
func (c *instanceClient) act(ctx context.Context, instance, route string) acted {
	a := acted{URL: instance}
	res, err := c.send(ctx, http.MethodPost, instance+"/dicomweb-oauth/"+route)
	if err != nil {
		a.Error = through(instance, err).Error()
		return a
	}
	defer res.Body.Close()
	var answer struct {
		Data struct {
			reply.ErrorBody
			admin.TestResult
		}
	}
	err = json.NewDecoder(io.LimitReader(res.Body, maxAnswer)).Decode(&answer)
	failed, result := answer.Data.ErrorBody, answer.Data.TestResult
	a.OK = res.StatusCode == http.StatusOK && err == nil && failed.ErrorCode == ""
	switch {
	case err != nil:
		a.Error = through(instance, fmt.Errorf("the instance answered %s, and not as an orthanc-oauth does", res.Status)).Error()
	case failed.ErrorCode != "":
		a.Error, a.Do = failed.ErrorCode+": "+failed.Message, failed.Troubleshooting
		if cause, _ := failed.Details["cause"].(string); cause != "" {
			a.Error += ": " + cause
		}
	case result.Server == "":
		a.Said = result.Summary
	default:
		a.Result = &result
		if result.Archive != nil {
			a.Do = result.Archive.Troubleshooting
		}
	}
	return a
}

func printActed(w io.Writer, instances []acted) error {
	t := newTable(w, "INSTANCE", "RESULT", "TOKEN", "WHAT HAPPENED")
	for _, a := range instances {
		result, token, what := "failed", "", a.Error
		if a.OK {
			result, what = "done", a.Said
		}
		if r := a.Result; r != nil {
			token = "valid for " + (time.Duration(r.ExpiresIn) * time.Second).String()
			what = strings.TrimPrefix(r.Summary+"; "+r.Note, "; ")
		}
		t.row(a.URL, result, token, strings.TrimSuffix(what, "; "))
		for _, do := range a.Do {
			t.note(a.URL + ": do: " + do)
		}
	}
	return t.print(nil)
}
