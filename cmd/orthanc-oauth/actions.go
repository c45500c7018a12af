package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/reply"
)

// actionTimeout allows an instance 10 s for the token request and 10 s for the archive, plus a
// margin.
const actionTimeout = 25 * time.Second

func newTestCommand() *cobra.Command {
	return newServerActionCommand("test", `Test checks that each instance can use a server. The instance requests a token if it has
none, and uses it to search the archive for a study that does not exist. The test changes
nothing in the archive.`, "Test whether an archive accepts the token", "0 if the archive accepts the token on every instance, otherwise 1.")
}

// requireServerArg validates the arguments of a command that needs a server name.
func requireServerArg(_ *cobra.Command, args []string) error {
	if len(args) == 0 {
		return errors.New("the argument SERVER is missing; to list the servers, run: orthanc-oauth servers")
	}
	return nil
}

// newServerActionCommand returns a command that makes instances perform an action on one server.
func newServerActionCommand(action, long, short, exitCodeHelp string) *cobra.Command {
	var opts clientOptions
	return opts.configureCommand(&cobra.Command{
		Use:   action + " SERVER [URL...]",
		Short: short,
		Long:  long + "\n\nSERVER is the name of a configured server, as listed by \"orthanc-oauth servers\".",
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
		Short: "Delete all cached tokens",
		Long: `Clear deletes the cached tokens of all servers, including on the instances that share them.
The next transfer to each server requests a new token.`,
		Example: `  orthanc-oauth clear
  orthanc-oauth clear --user admin --password-file pw http://orthanc-1:8042`,
	}, defaultTimeout, "0 if every instance succeeds, otherwise 1.", postRequest("cache/clear"), printActionResults)
}

func newReloadCommand() *cobra.Command {
	return newReportCommand(&cobra.Command{
		Use:   "reload [URL...]",
		Short: "Apply configuration changes without a restart",
		Long: `Reload makes instances read their configuration files again, and applies added, changed and
removed servers. Unchanged servers keep their tokens, and running transfers finish. If the
configuration has an error or needs a restart, nothing changes, and the output says why.`,
		Example: `  orthanc-oauth check /etc/orthanc && orthanc-oauth reload
  orthanc-oauth reload --token-file admin.token http://127.0.0.1:8044`,
	}, actionTimeout, "0 if every instance has applied the configuration, otherwise 1.", postRequest("reload"), printActionResults)
}

// serverActionRequest returns the request that makes an instance perform an action on one server.
//
// Escaping does not make a server name safe in a path, because Orthanc decodes the path before it
// resolves dot segments. With the name "..", the route would become "servers/../resend", which
// resends everything. No server can have such a name, so it is reported as unknown without a
// request.
func serverActionRequest(name, action string) instanceRequest[actionResult] {
	if name == "" || strings.HasPrefix(name, ".") || strings.ContainsAny(name, `/\`) {
		return failWithoutRequest("no server of this name is configured; to list the servers, run: orthanc-oauth servers")
	}
	if action == "resend" && strings.HasSuffix(name, ".") {
		return failWithoutRequest("nothing was sent: Orthanc drops a dot at the end of a name, which could select another server; check the name with orthanc-oauth servers")
	}
	route := "servers/" + url.PathEscape(name) + "/"
	if action == "invalidate" {
		return invalidateRequest(name, route)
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

// actionResult is the outcome of an action on one instance.
type actionResult struct {
	URL     string            `json:"url"`
	OK      bool              `json:"ok"`
	Summary string            `json:"summary,omitempty"` // set if the action is not about one server
	Error   string            `json:"error,omitempty"`
	Advice  []string          `json:"do,omitempty"`     // how to fix Error
	Result  *admin.TestResult `json:"result,omitempty"` // set if the action is about one server

	Studies  int                   `json:"studies,omitempty"`  // how many studies were resent, dropped or acknowledged
	Progress *admin.ResendProgress `json:"progress,omitempty"` // the progress of the instance's resend at the time of the response

	label string // describes a success for which "done" would be misleading
}

// labelStudyAction makes the results of a request about studies say if no study was selected. If
// some were, they get labelIfSelected.
func labelStudyAction(request instanceRequest[actionResult], labelIfSelected string) instanceRequest[actionResult] {
	return func(c *instanceClient, ctx context.Context, instance string) actionResult {
		outcome := request(c, ctx, instance)
		outcome.label = labelIfSelected
		if outcome.Studies == 0 {
			outcome.label = "nothing to do"
		}
		return outcome
	}
}

func (outcome actionResult) ok() bool { return outcome.OK }

// postAction sends a POST request to an admin route. Whatever its status code, the response holds
// either a result or an error with its cause and advice.
func (c *instanceClient) postAction(ctx context.Context, instance, route string) actionResult {
	return c.postActionWithBody(ctx, instance, route, nil)
}

// postActionWithBody is like postAction, and sends body as JSON unless it is nil.
func (c *instanceClient) postActionWithBody(ctx context.Context, instance, route string, body any) actionResult {
	outcome := actionResult{URL: instance}
	res, err := c.send(ctx, http.MethodPost, instance+"/dicomweb-oauth/"+route, body)
	if err != nil {
		outcome.Error = withAddressHints(instance, err).Error()
		return outcome
	}
	defer res.Body.Close()
	var response struct {
		Data struct {
			reply.ErrorBody
			admin.TestResult
			Studies, Sent int // Older instances report only Sent.
			Progress      *admin.ResendProgress
		}
	}
	err = json.NewDecoder(io.LimitReader(res.Body, maxResponseBytes)).Decode(&response)
	failed, result := response.Data.ErrorBody, response.Data.TestResult
	outcome.OK = res.StatusCode == http.StatusOK && err == nil && failed.ErrorCode == ""
	switch {
	case err != nil:
		outcome.Error = withAddressHints(instance, fmt.Errorf("the response (%s) is not from orthanc-oauth; check the address", res.Status)).Error()
	case failed.ErrorCode != "":
		outcome.Error, outcome.Advice = failed.ErrorCode+": "+failed.Message, failed.Troubleshooting
		if cause, _ := failed.Details["cause"].(string); cause != "" {
			outcome.Error += ": " + cause
		}
	case result.Server == "":
		outcome.Summary, outcome.Studies, outcome.Progress = result.Summary, max(response.Data.Studies, response.Data.Sent), response.Data.Progress
	default:
		outcome.Result = &result
		if result.Archive != nil {
			outcome.Advice = result.Archive.Troubleshooting
		}
	}
	return outcome
}

func printActionResults(w io.Writer, instances []actionResult) error {
	hasTokens := slices.ContainsFunc(instances, func(outcome actionResult) bool { return outcome.Result != nil })
	columns := func(cells ...string) []string {
		if !hasTokens {
			return slices.Delete(cells, 2, 3)
		}
		return cells
	}
	t := newTable(w, columns("INSTANCE", "RESULT", "TOKEN", "WHAT HAPPENED")...)
	for _, outcome := range instances {
		result, token, details := "failed", "", outcome.Error
		if outcome.OK {
			result, details = cmp.Or(outcome.label, "done"), outcome.Summary
		}
		if r := outcome.Result; r != nil {
			token = "valid for " + (time.Duration(r.ExpiresIn) * time.Second).String()
			details = strings.TrimPrefix(r.Summary+"; "+r.Note, "; ")
		}
		t.addRow(columns(outcome.URL, result, token, strings.TrimSuffix(details, "; "))...)
		for _, advice := range outcome.Advice {
			t.addNote(outcome.URL + ": fix: " + advice)
		}
	}
	return t.print(nil)
}
