package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	accounts "os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/node"
	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/app/setup"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/sanitize"
	"orthanc-oauth/tokens/provider"
)

// initReport describes the outcome of init. It is the output of init --json.
type initReport struct {
	File          string            `json:"file"`
	OK            bool              `json:"ok"`
	Secrets       []string          `json:"secrets,omitempty"` // files that init created in this run or an earlier one
	Configuration any               `json:"configuration"`
	Provider      string            `json:"provider"`
	Grant         []setup.Step      `json:"grant"`          // steps to take at the provider
	PublicKeys    json.RawMessage   `json:"jwks,omitempty"` // to register at the provider
	Warnings      []string          `json:"warnings,omitempty"`
	Test          *admin.TestResult `json:"test,omitempty"` // result of testing the token and the archive
	Failure       *testFailure      `json:"refused,omitempty"`
	Next          []setup.Step      `json:"next"`

	server          string
	retryCommand    string   // command line that repeats this run
	referencedFiles []string // files that the configuration refers to
}

// testFailure explains why the token request or the query to the archive failed.
type testFailure struct {
	Stage       string          `json:"what"` // "token" or "archive"
	Code        string          `json:"code,omitempty"`
	Reason      string          `json:"why"`
	RemoteError *provider.Words `json:"words,omitempty"` // the provider's or archive's own error text
	Advice      []string        `json:"do,omitempty"`
}

func (d *configDraft) newReport() *initReport {
	r := &initReport{
		File: d.output, Configuration: d.method.Section(d.server, d.answers), Provider: d.provider.Title,
		Grant: d.answers.ExpandSteps(d.method.GrantSteps), server: d.server, retryCommand: d.retryCommand(),
	}
	if keys := json.RawMessage(d.answers["jwks"]); json.Valid(keys) {
		r.PublicKeys = keys
	}
	for _, q := range d.method.Questions {
		file := d.answers[q.Name]
		if q.Kind >= setup.File && file != "" {
			r.referencedFiles = append(r.referencedFiles, file)
		}
		if q.Kind >= setup.Secret && file != "" && file == d.answers.Expand(q.Default) {
			r.Secrets = append(r.Secrets, file)
		}
	}
	if file := d.answers["gossip-key-file"]; file != "" {
		r.referencedFiles, r.Secrets = append(r.referencedFiles, file), append(r.Secrets, file)
	}
	return r
}

// retryCommand returns a command line that repeats this run without prompts.
func (d *configDraft) retryCommand() string {
	words := []string{"orthanc-oauth", "init", d.provider.Name, "--with", d.method.Name}
	for _, q := range d.method.Questions {
		answer := d.answers[q.Name]
		if answer != "" && (q.Kind == setup.Secret || answer != d.answers.Expand(q.Default)) {
			words = append(words, "--"+q.Name, sanitize.ShellArgOrPlaceholder(answer, q.Name))
		}
	}
	for _, name := range []string{"name", "output"} {
		if f := d.cmd.Flag(name); f.Changed {
			words = append(words, "--"+name, sanitize.ShellArgOrPlaceholder(f.Value.String(), name))
		}
	}
	return strings.Join(append(words, "--force"), " ")
}

// printDraft prints the output of --dry-run.
func (r *initReport) printDraft(cmd *cobra.Command, asJSON bool) error {
	if asJSON {
		r.OK = true
		return writeJSON(cmd.OutOrStdout(), r)
	}
	if err := writeJSON(cmd.OutOrStdout(), r.Configuration); err != nil {
		return err
	}
	r.printGrant(cmd.ErrOrStderr())
	cmd.PrintErrf("\nNothing was written or sent. This would go to %s\n", sanitize.Line(r.File))
	return nil
}

func (r *initReport) printGrant(w io.Writer) {
	printSteps(w, "What an administrator of "+r.Provider+" has to do, unless already done:", r.Grant)
}

func printSteps(w io.Writer, title string, steps []setup.Step) {
	fmt.Fprintf(w, "\n%s\n", title)
	for _, s := range steps {
		fmt.Fprintf(w, "- %s\n", sanitize.Line(admin.Capitalize(s.Instruction)))
		if s.Command != "" {
			fmt.Fprintf(w, "    %s\n", s.Command)
		}
	}
}

// addNextSteps records the warnings about the written configuration and the steps that remain. It
// also tries to make Orthanc's user the owner of the files.
func (r *initReport) addNextSteps(conf *config.Config) {
	for _, warning := range conf.Warnings {
		r.Warnings = append(r.Warnings, warning.String())
	}
	next := func(text, command string) { r.Next = append(r.Next, setup.Step{Instruction: text, Command: command}) }
	file, each := filepath.Join(orthancFolder, filepath.Base(r.File)), ""
	if r.File != file {
		next("put the file where Orthanc reads its configuration; the files that it names stay where they are",
			"cp -p "+sanitize.ShellArgOrPlaceholder(r.File, "configuration-file")+" "+orthancFolder+"/")
	}
	if !chownToOrthanc(append([]string{r.File}, r.Secrets...)) {
		next("let the user that runs Orthanc read it, and every file that it names", "chown orthanc: "+shellWords(file, r.Secrets))
	}
	if conf.Backend == config.BackendGossip {
		each = "on each instance, "
		next(fmt.Sprintf("open port %d, TCP and UDP, between the instances", conf.Gossip.BindPort), "")
	}
	for _, host := range slices.DeleteFunc(otherHosts(conf.Gossip), isSelfOrService) {
		next("install the packages on "+host+", and copy the files there",
			"tar -cP "+shellWords(file, r.referencedFiles)+" | ssh "+sanitize.ShellArgOrPlaceholder(host, "host")+" tar -xP")
	}
	next(each+"check the whole configuration as Orthanc's user", "runuser -u orthanc -- orthanc-oauth check "+orthancFolder+" > /dev/null")
	next(each+"restart Orthanc", "service orthanc restart")
	next("check that it is healthy", "orthanc-oauth status")
}

// chownToOrthanc makes the user "orthanc" the owner of files, and reports whether that succeeded.
// Only root can do this, and not every machine has that user.
func chownToOrthanc(files []string) bool {
	owner, err := accounts.Lookup("orthanc")
	if err != nil {
		return false
	}
	uid, uidErr := strconv.Atoi(owner.Uid)
	gid, gidErr := strconv.Atoi(owner.Gid)
	chownFails := func(file string) bool { return os.Lchown(file, uid, gid) != nil }
	return uidErr == nil && gidErr == nil && !slices.ContainsFunc(files, chownFails)
}

// shellWords joins file names for use in a printed shell command.
func shellWords(first string, others []string) string {
	line := []string{sanitize.ShellArgOrPlaceholder(first, "file")}
	for _, file := range others {
		line = append(line, sanitize.ShellArgOrPlaceholder(file, "file"))
	}
	return strings.Join(line, " ")
}

// isSelfOrService reports whether host is this machine's name or a service name for many hosts.
// Files cannot be copied to either.
func isSelfOrService(host string) bool {
	self, _ := os.Hostname() // on error, this host is listed too
	self, _, _ = strings.Cut(self, ".")
	name, _, _ := strings.Cut(host, ".")
	return strings.EqualFold(name, self) || netutil.IsSRVName(host)
}

func (r *initReport) printWritten(w io.Writer) {
	fmt.Fprintf(w, "Written: %s\n", sanitize.Line(r.File))
	for _, file := range r.Secrets {
		fmt.Fprintf(w, "Its secret is in %s\n", sanitize.Line(file))
	}
	for _, warning := range r.Warnings {
		fmt.Fprintf(w, "warning: %s\n", sanitize.Line(warning))
	}
	r.printGrant(w)
	fmt.Fprintln(w)
}

// tokenTestTimeout limits the whole test, because a user is waiting. The token request and the
// query can take up to 10 s each.
const tokenTestTimeout = 30 * time.Second

// testArchive acquires a token as Orthanc will, tries it on the archive, and records the outcome in
// r.
func (r *initReport) testArchive(ctx context.Context, conf *config.Config) error {
	ctx, cancel := context.WithTimeout(ctx, tokenTestTimeout)
	defer cancel()
	standalone := *conf // a running instance on this machine may have the gossip port
	standalone.Backend = config.BackendMemory
	return node.WithStandalone(ctx, &standalone, slog.New(slog.DiscardHandler), func(n *node.Node) error {
		result, err := n.Test(ctx, r.server)
		switch a := result.Archive; {
		case errors.Is(ctx.Err(), context.Canceled): // interrupted by a signal; reported as not tried
		case err != nil:
			r.Failure = tokenFailure(r.server, err)
		case a.Accepted && a.HTTPStatus < 400:
			r.Test, r.OK = &result, true
		default:
			r.Test, r.Failure = &result, &testFailure{Stage: "archive", Code: a.ErrorCode, Reason: a.Message, RemoteError: a.RemoteError, Advice: a.Troubleshooting}
			if a.ErrorCode == "" {
				r.Failure.Reason = "the archive " + a.Message
			}
		}
		return nil
	})
}

func tokenFailure(server string, err error) *testFailure {
	t := problem.FromTokenError(server, err)
	failure := &testFailure{Stage: "token", Code: t.Code, Reason: strings.TrimPrefix(t.Error(), t.Code+": "), Advice: t.CallerAdvice()}
	if !t.RemoteError.IsZero() {
		failure.RemoteError = &t.RemoteError
	}
	return failure
}

// finish prints the test result and the remaining steps. It returns errReported if the test failed.
func (r *initReport) finish(cmd *cobra.Command, asJSON bool) error {
	switch {
	case r.Failure != nil:
		r.Next = []setup.Step{{Instruction: "fix what was refused, then try again; correct a wrong secret in its file, and for a private CA add --ca-file", Command: r.retryCommand}}
	case !r.OK:
		r.Next = append([]setup.Step{{Instruction: "try it once that is done", Command: r.retryCommand}}, r.Next...)
	}
	var err error
	if asJSON {
		err = writeJSON(cmd.OutOrStdout(), r)
	} else {
		r.printResult(cmd)
	}
	if err == nil && r.Failure != nil {
		err = errReported
	}
	return err
}

func (r *initReport) printResult(cmd *cobra.Command) {
	out := cmd.OutOrStdout()
	if r.Test != nil {
		fmt.Fprintf(out, "Token: granted, good for %v\n", time.Duration(r.Test.ExpiresIn)*time.Second)
	}
	switch {
	case r.OK:
		fmt.Fprintf(out, "Archive: accepts the token, and answered %d\n", r.Test.Archive.HTTPStatus)
	case r.Failure == nil:
		fmt.Fprintln(out, "Not tried yet.")
	default:
		cmd.PrintErrf("error: %s\n", sanitize.Line(r.Failure.Reason))
		for _, text := range r.Failure.Advice {
			cmd.PrintErrf("  %s\n", sanitize.Line(text))
		}
	}
	printSteps(out, "What is left to do:", r.Next)
}
