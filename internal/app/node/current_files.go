package node

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// An operator who has replaced a secret tests it and then deletes the old one. The functions in this
// file make sure that such a test is about the files as they are now, and not about what the
// instance has read earlier.

// applyCurrentFiles applies the current content of a server's files. It returns a problem if older
// content or older settings stay in use. The note names changes that a test cannot see.
func (n *Node) applyCurrentFiles(ctx context.Context, name string) (note string, failure *problem.Problem) {
	s, err := n.findServer(name)
	if err != nil {
		return "", nil //nolint:nilerr // The test itself reports an unknown server.
	}
	if err := n.watcher.pollNow(ctx, s.watches); err != nil {
		advice := "wait a few seconds if the file has just changed, or else correct the file, and test again"
		if errors.Is(err, errStillApplying) {
			advice = "test again in a few seconds"
		}
		return "", problem.CallerError(http.StatusConflict, string(config.InvalidValue), "nothing was tested: "+err.Error(),
			advice+"; until then, the instance uses the file's previous content, so do not delete the old secret")
	}
	const keepOldSecret = "; until then, the instance uses the previous settings, so do not delete the old secret"
	for _, f := range n.withheldFiles() {
		if slices.Contains(f.servers, name) {
			return "", problem.CallerError(http.StatusConflict, problem.CodeRequest, "nothing was tested: "+f.describe(), "").WithRemedy(withheldAdvice)
		}
	}
	switch conf, err := n.previewConfig(); {
	case isOnlyAboutOtherServers(err, name):
		note = "the configuration has errors in other servers, so changes to it were not tested; run orthanc-oauth check FILE"
	case err != nil:
		return "", problem.CallerError(http.StatusConflict, string(config.InvalidValue), "nothing was tested, because the configuration files cannot be loaded: "+ErrorLine(err),
			"correct the configuration, run {command}, and test again"+keepOldSecret, reloadCommand)
	case n.hasOtherSettings(conf, name):
		return "", problem.CallerError(http.StatusConflict, problem.CodeRequest, "nothing was tested, because the configuration files have settings for this server that are not in use",
			"run {command}, then test again"+keepOldSecret, reloadCommand)
	case slices.ContainsFunc(s.credentialFiles(), isSystemdCredential):
		note = diagnosis.NoteSystemdCopy
	}
	return note, nil
}

// credentialsDirectory returns the folder in which systemd has put copies of a sidecar's files, or "". The
// plugin has none, because credentials of Orthanc's own service are not the product's files.
func credentialsDirectory(conf *config.Config) string {
	if conf.Sidecar.Listen == "" {
		return ""
	}
	return os.Getenv("CREDENTIALS_DIRECTORY")
}

// isSystemdCredential reports whether a file is a copy that systemd has made for LoadCredential.
func isSystemdCredential(file string) bool {
	if file == "" {
		return false
	}
	credentials, credentialsErr := os.Stat(os.Getenv("CREDENTIALS_DIRECTORY"))
	folder, folderErr := os.Stat(filepath.Dir(file))
	return credentialsErr == nil && folderErr == nil && os.SameFile(credentials, folder)
}

// previewConfig loads the configuration files without applying them. It returns the configuration in
// use if there is nothing to read again, as with a pipe.
func (n *Node) previewConfig() (*config.Config, error) {
	load := n.cfg.Preview
	if load == nil {
		load = n.cfg.Reread
	}
	if load == nil {
		return n.currentState().conf, nil
	}
	conf, err := load(n.files)
	_, isInvalid := errors.AsType[config.Errors](err)
	isUnreadable := errors.Is(err, os.ErrNotExist) || errors.Is(err, os.ErrPermission)
	if err != nil && !isInvalid && !isUnreadable {
		return n.currentState().conf, nil
	}
	return conf, err
}

// isOnlyAboutOtherServers reports whether err lists only mistakes in servers other than the named one.
func isOnlyAboutOtherServers(err error, name string) bool {
	problems, isInvalid := errors.AsType[config.Errors](err)
	return isInvalid && !slices.ContainsFunc(problems, func(p *config.Error) bool { return p.Server == "" || p.Server == name })
}

// hasOtherSettings reports whether conf lacks a server, or has other settings for it than those in use.
func (n *Node) hasOtherSettings(conf *config.Config, name string) bool {
	change := n.currentState().conf.Compare(conf)
	return conf.IdleReason != "" || slices.Contains(change.Changed, name) || slices.Contains(change.Removed, name)
}

// compareConfigFiles returns a failed finding if the configuration files are invalid or have changes
// that are not in use, and otherwise the zero value.
func (n *Node) compareConfigFiles() doctor.Finding {
	failed := func(observed, fix string) doctor.Finding {
		return doctor.Finding{Name: "configuration", State: doctor.StateFailed, Observed: observed, Fix: fix}
	}
	conf, err := n.previewConfig()
	if err != nil {
		return failed("the files cannot be loaded now, so the next start would fail: "+ErrorLine(err), reloadAdvice(err))
	}
	const notInUse = "the files have changes that are not in use, so the other checks used the previous settings; changed: "
	reload := hint.Steps{Commands: []hint.Command{reloadCommand}}
	inUse := n.currentState().conf
	switch change := inUse.Compare(conf); {
	case len(change.Restart) > 0:
		return failed(notInUse+strings.Join(change.Restart, ", "), "restart Orthanc (or the sidecar), or undo the changes")
	case !change.IsZero():
		servers := slices.Concat(change.Added, change.Changed, change.Removed)
		return failed(notInUse+"server "+wording.AbbreviateNames(servers), "").WithSteps(reload)
	case conf.Resend != inUse.Resend:
		return failed(notInUse+"Resend", "").WithSteps(reload)
	}
	return doctor.Finding{}
}

// tokenAction obtains a token for the server with the given name.
type tokenAction = func(ctx context.Context, name string) (diagnosis.TestResult, error)

// withCurrentFiles returns an action that first applies changed files, so that its token comes from
// the new secret. An unusable file does not stop the action, which may be urgent.
func (n *Node) withCurrentFiles(action tokenAction) tokenAction {
	return func(ctx context.Context, name string) (diagnosis.TestResult, error) {
		_ = n.watcher.pollNow(ctx, nil) // The status reports an unusable file.
		return action(ctx, name)
	}
}

// diagnoseWithCurrentFiles applies changed files and then runs the doctor.
func (n *Node) diagnoseWithCurrentFiles(ctx context.Context) (doctor.Report, error) {
	_ = n.watcher.pollNow(ctx, nil) // checkStaleFiles reports files that could not be applied.
	if finding := n.compareConfigFiles(); n.lastComparison.Swap(finding.Observed) != finding.Observed {
		n.doctor.ForgetReport()
	}
	report, err := n.doctor.Diagnose(ctx)
	if err == nil {
		report.SharedTokens = n.sharedTokens(ctx) // A reused report must not list a token that has been renewed since.
		status := n.status(ctx)
		status.AddToReport(&report)
	}
	return report, err
}

// checkStaleFiles reports the files whose current content is not in use.
func (n *Node) checkStaleFiles(context.Context) (findings []doctor.Finding) {
	for _, reason := range n.watcher.unusableFiles() {
		findings = append(findings, doctor.Finding{Name: "secret file", State: doctor.StateFailed, Subject: diagnosis.SubjectUnusableFile, Observed: reason, Fix: "correct the file, and keep the old secret valid until then"})
	}
	for _, f := range n.withheldFiles() {
		findings = append(findings, doctor.Finding{Name: "secret file", State: doctor.StateFailed, Subject: diagnosis.SubjectWaitingFile, Observed: f.describe()}.WithFix(withheldAdvice))
	}
	if n.watcher.isApplying.Load() && len(findings) == 0 { // Every poll applies an unusable file again.
		return []doctor.Finding{{
			Name: "secret file", State: doctor.StateFailed, Fix: "run the check again in a few seconds",
			Observed: "the previous content of a file may have been checked: " + errStillApplying.Error(),
		}}
	}
	for _, file := range n.currentState().conf.RequiredFiles {
		if n.files.IsChanging(file) {
			findings = append(findings, doctor.Finding{Name: "secret file", State: doctor.StateFailed, Observed: file + " is still being written, so its previous content was checked", Fix: "run the check again in a few seconds"})
		}
	}
	return findings
}
