package wizard

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"orthanc-oauth/backend"
	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/node"
	"orthanc-oauth/internal/app/setup"
	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/sanitize"
	"orthanc-oauth/internal/util/wording"
	"orthanc-oauth/tokens/provider"
)

// Report describes the outcome of init. It is the output of init --json.
type Report struct {
	File          string                `json:"file"`
	OK            bool                  `json:"ok"`
	Secrets       []string              `json:"secrets,omitempty"` // files that init created in this run or an earlier one
	Configuration any                   `json:"configuration"`
	Provider      string                `json:"provider"`
	Grant         []setup.Step          `json:"grant"`          // steps to take at the provider
	PublicKeys    json.RawMessage       `json:"jwks,omitempty"` // to register at the provider
	Warnings      []string              `json:"warnings,omitempty"`
	Test          *diagnosis.TestResult `json:"test,omitempty"` // result of testing the token and the archive
	Failure       *TestFailure          `json:"refused,omitempty"`
	Next          []setup.Step          `json:"next"`
	Sidecar       *sidecarReport        `json:"sidecar,omitempty"`

	server string
}

// TestFailure explains why the token request or the query to the archive failed.
type TestFailure struct {
	Stage       string          `json:"what"` // "token" or "archive"
	Code        string          `json:"code,omitempty"`
	Reason      string          `json:"why"`
	RemoteError *provider.Words `json:"words,omitempty"` // the provider's or archive's own error text
	Advice      []string        `json:"do,omitempty"`

	problem problem.Problem // Advice was made from it. It is zero if the failure is only a note.
}

func (d *configDraft) newReport() *Report {
	r := &Report{
		File: d.output, Configuration: d.newFileContent(), Provider: d.provider.Title,
		Grant: d.answers.ExpandSteps(d.method.GrantSteps), server: d.Server, Secrets: d.secretFilesCreatedByInit(),
	}
	if keys := json.RawMessage(d.answers["jwks"]); json.Valid(keys) {
		r.PublicKeys = keys
	}
	if d.conf != nil {
		for _, warning := range d.conf.Warnings {
			r.Warnings = append(r.Warnings, warning.String())
		}
	}
	r.Warnings = append(r.Warnings, d.warnings...)
	return r
}

// printDraft prints the output of --dry-run.
func (r *Report) printDraft(cmd *cobra.Command, asJSON bool) error {
	if asJSON {
		r.OK = true
		return terminal.WriteJSON(cmd.OutOrStdout(), r)
	}
	if err := terminal.WriteJSON(cmd.OutOrStdout(), r.Configuration); err != nil {
		return err
	}
	r.printWarnings(cmd.ErrOrStderr())
	printGrant(cmd.ErrOrStderr(), r.Provider, r.Grant)
	cmd.PrintErrf("\nDry run: no file was written and no request was sent. Without --dry-run, init writes these settings to %s\n", sanitize.Line(r.File))
	return nil
}

// printGrant prints the steps to take at the identity provider.
func printGrant(w io.Writer, providerTitle string, steps []setup.Step) {
	printSteps(w, "Set this up at the identity provider ("+providerTitle+"), unless it is already done:", steps)
	if machine.IsWindows && slices.ContainsFunc(steps, func(s setup.Step) bool { return s.Command != "" }) {
		fmt.Fprintln(w, "These commands are for Bash. Run them in the provider's Cloud Shell or on a Linux machine.")
	}
}

func printSteps(w io.Writer, title string, steps []setup.Step) {
	fmt.Fprintln(w)
	terminal.PrintWrapped(w, "", title)
	for _, s := range steps {
		terminal.PrintWrapped(w, "- ", wording.Capitalize(s.Instruction))
		if s.Command != "" {
			fmt.Fprintf(w, "    %s\n", s.Command)
		}
		if len(s.Placeholders) > 0 {
			terminal.PrintWrapped(w, "  ", "Before you run this command, fill in your own values for: "+strings.Join(s.Placeholders, ", "))
		}
	}
}

func (r *Report) printWritten(w io.Writer) {
	fmt.Fprintf(w, "Configuration: %s\n", sanitize.Line(r.File))
	for _, file := range r.Secrets {
		fmt.Fprintf(w, "Secret file:   %s\n", sanitize.Line(file))
	}
	r.printWarnings(w)
	printGrant(w, r.Provider, r.Grant)
	fmt.Fprintln(w)
}

func (r *Report) printWarnings(w io.Writer) {
	for _, warning := range r.Warnings {
		terminal.PrintWrapped(w, "warning: ", warning)
	}
}

// TokenTestTimeout limits the whole test, because a user is waiting. The token request and the
// query can take up to 10 s each.
const TokenTestTimeout = 30 * time.Second

// testArchive acquires a token as Orthanc will, tries it on the archive, and records the outcome in
// r.
func (r *Report) testArchive(ctx context.Context, conf *config.Config) error {
	ctx, cancel := context.WithTimeout(ctx, TokenTestTimeout)
	defer cancel()
	standalone := *conf // the test uses the memory backend, because a running instance may hold the gossip port
	standalone.Backend = config.BackendMemory
	standalone.Servers = slices.DeleteFunc(slices.Clone(conf.Servers), func(s config.Server) bool { return s.Name != r.server })
	return node.WithStandalone(&standalone, slog.New(slog.DiscardHandler), func(n *node.Node) error {
		result, err := n.Test(ctx, r.server)
		switch a := result.Archive; {
		case errors.Is(ctx.Err(), context.Canceled): // interrupted by a signal; reported as not tried
		case err != nil:
			r.Failure = TokenFailure(r.server, err)
		case a.Accepted && a.HTTPStatus < 400:
			r.Test, r.OK = &result, true
		default:
			r.Test, r.Failure = &result, &TestFailure{Stage: "archive", Code: a.ErrorCode, Reason: a.Message, RemoteError: a.RemoteError, Advice: a.Troubleshooting}
			if a.Failure == nil { // The message is then only a note, which has no subject.
				r.Failure.Reason = "the archive " + a.Message
			} else {
				r.Failure.problem = *a.Failure
			}
		}
		return nil
	})
}

// TokenFailure explains the error of a single token request.
func TokenFailure(server string, err error) *TestFailure {
	t := problem.FromTokenError(server, err)
	// The texts are written for an instance, which retries. A command exits after one attempt.
	t.Explain(t.Explanation.With(hint.Retry, "try again in a minute"))
	failure := &TestFailure{Stage: "token", Code: t.Code, Reason: t.SafeMessage(), Advice: t.CallerAdvice(), problem: *t}
	cause := t.Err
	if refusal, ok := errors.AsType[*backend.Refusal](cause); ok && refusal.Err != nil {
		cause = refusal.Err
	}
	const subject = "the token request failed" // The rest of t's text only repeats the server's name and the meaning of the code.
	if e, ok := cause.(*provider.Error); ok {  //nolint:errorlint // The text of a wrapper must not be lost.
		failure.Reason = e.Describe(subject)
	} else if cause != nil {
		failure.Reason = subject + ": " + cause.Error()
	}
	if !t.RemoteError.IsZero() {
		failure.RemoteError = &t.RemoteError
	}
	return failure
}

// adviseCAFileFlag makes the advice name the flag of init instead of the settings for a private CA.
func (f *TestFailure) adviseCAFileFlag() {
	if h := f.problem.Explanation; h.Has(hint.ArchiveCA) || h.Has(hint.ProviderCA) {
		f.problem.Explain(h.With(hint.ArchiveCA, "--ca-file").With(hint.ProviderCA, "--ca-file"))
		f.Advice = f.problem.CallerAdvice()
	}
}

// adviseRealmURLFlag adds the flags that correct AssertionAudience. Editing that setting would not help,
// because the command for the next attempt derives it from --realm-url again.
func (f *TestFailure) adviseRealmURLFlag() {
	if f.problem.Explanation.Code == hint.ClueRealmAudience {
		f.Advice = append(f.Advice, "with init, pass that issuer as --realm-url. To keep using an internal name, also pass the present TokenEndpoint as --token-endpoint")
	}
}

// printFinalResult prints the test result and the remaining steps. It returns ErrReported if the test failed.
func (r *Report) printFinalResult(cmd *cobra.Command, asJSON bool) error {
	var err error
	if asJSON {
		err = terminal.WriteJSON(cmd.OutOrStdout(), r)
	} else {
		r.printResult(cmd)
		if r.Sidecar != nil {
			err = r.Sidecar.printEntry(cmd.OutOrStdout(), r.server)
		}
	}
	if err == nil && r.Failure != nil {
		err = terminal.ErrReported
	}
	return err
}

func (r *Report) printResult(cmd *cobra.Command) {
	out := cmd.OutOrStdout()
	if r.Test != nil {
		fmt.Fprintf(out, "Token: received, valid for %v\n", time.Duration(r.Test.ExpiresIn)*time.Second)
	}
	switch {
	case r.OK:
		fmt.Fprintf(out, "Archive: accepted the token (HTTP status %d)\n", r.Test.Archive.HTTPStatus)
	case r.Failure == nil:
		fmt.Fprintln(out, "The connection has not been tested yet.")
	default:
		cmd.PrintErrf("error: %s\n", sanitize.Line(r.Failure.Reason))
		for _, text := range r.Failure.Advice {
			terminal.PrintWrapped(cmd.ErrOrStderr(), "  ", text)
		}
	}
	printSteps(out, "Next steps:", r.Next)
}
