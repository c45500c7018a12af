package node

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/audit"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/requestid"
)

// RestartError reports that a configuration is valid, but the settings in Keys cannot change
// without a restart.
type RestartError struct{ Keys []string }

// Error implements error.
func (e *RestartError) Error() string {
	return "changing these settings needs a restart: " + strings.Join(e.Keys, ", ")
}

var (
	// errChangeInProgress is returned if Reload's context ends while it waits for another change.
	errChangeInProgress = errors.New("another reload is still in progress")
	errStopping         = errors.New("the instance is stopping")
)

// Reload reads the configuration again and applies all of it or nothing. It applies nothing if the
// configuration is invalid or a change requires a restart. Unchanged servers keep their state and
// token, and running transfers finish with the old settings.
//
// A concurrent Reload waits for the first one until ctx is done, and then reads the files again.
// The error is a [RestartError], a config.Errors, or the reason why the files could not be read.
// The status shows the last error until a Reload succeeds.
func (n *Node) Reload(ctx context.Context) (config.Change, error) {
	if n.cfg.Reread == nil {
		return config.Change{}, errors.New("this instance has no configuration file to reload")
	}
	leave, ok := n.tasks.Track("reload")
	if !ok {
		return config.Change{}, errStopping
	}
	defer leave()
	select {
	case n.watcher.changeLock <- struct{}{}:
		defer func() { <-n.watcher.changeLock }()
	case <-ctx.Done():
		return config.Change{}, errChangeInProgress
	}
	defer n.doctor.ForgetReport() // The report also shows a reload that has failed.
	oldWarnings := n.currentState().conf.Warnings
	n.files.WaitUntilStable(ctx) // include secret files that changed together with the configuration
	n.watcher.isApplying.Store(true)
	defer n.watcher.isApplying.Store(false)
	withholdAgain := n.files.Release(n.files.Withheld()...) // The new settings are validated with their own secrets.
	change, err := n.applyConfigFiles()
	if err != nil {
		withholdAgain()
		advice := "correct the error and reload; run orthanc-oauth check FILE before the next restart, because an invalid configuration prevents the start"
		if _, isValid := errors.AsType[*RestartError](err); isValid {
			advice = "restart this instance to apply all changes, or undo the changes to these settings and reload"
		}
		n.cfg.Log.Error("cannot apply the changed configuration; the previous configuration stays in use", "error", ErrorLine(err), "hint", advice)
		next := *n.currentState()
		next.reloadErr = err
		n.state.Store(&next)
		return change, err
	}
	n.setWithheldFiles(nil)
	requestid.Logger(ctx, n.cfg.Log).Info("configuration reloaded", audit.Key, "reloaded", "added", change.Added, "changed", change.Changed, "removed", change.Removed)
	n.logNewWarnings(oldWarnings)
	if len(change.Added)+len(change.Changed) > 0 {
		n.logSharing()
	}
	return change, nil
}

// applyConfigFiles does the work of Reload. The caller must hold secretWatcher.changeLock.
func (n *Node) applyConfigFiles() (change config.Change, err error) {
	conf, err := n.cfg.Reread(n.files)
	if err != nil {
		return change, err
	}
	previous := n.currentState()
	if change = previous.conf.Compare(conf); len(change.Restart) > 0 {
		return change, &RestartError{change.Restart}
	}
	unchanged := make(map[string]*serverState)
	for _, s := range previous.servers {
		if !slices.Contains(change.Changed, s.conf.Name) {
			unchanged[s.conf.Name] = s
		}
	}
	unused := change.Removed
	defer func() {
		for _, name := range unused {
			n.clients.metrics.forget(name)
		}
		n.clients.pruneUnused(n.currentState().servers)
	}()
	servers, err := n.buildServers(conf, unchanged)
	if err != nil {
		unused = change.Added
		return change, err
	}
	if err := n.installServers(conf, servers); err != nil {
		n.cfg.Log.Warn("cannot tell the other instances about the changed servers; sending still works, but this instance requests its own tokens for them", "error", err,
			"hint", "if orthanc-oauth doctor still reports a problem with token sharing after a minute, restart this instance")
	}
	n.proxy.AddTokenNames(conf.Orthanc.TokenNames)
	if err := n.setUpstreams(); err != nil {
		return change, err // cannot happen: package config has validated the servers
	}
	if n.cfg.OnReload != nil {
		n.cfg.OnReload(conf)
	}
	return change, nil
}

// reloadForAdmin calls Reload and converts its result and errors for the admin route.
func (n *Node) reloadForAdmin(ctx context.Context) (admin.ReloadResult, error) {
	change, err := n.Reload(ctx)
	if err == nil {
		state := n.currentState()
		notes, mentions := configurationNotes(state.conf)
		return admin.ReloadResult{
			Added: change.Added, Changed: change.Changed, Removed: change.Removed, Settings: change.Settings,
			Servers: len(state.servers), Notes: notes, Mentions: mentions,
		}, nil
	}
	f := problem.CallerError(http.StatusConflict, problem.CodeRequest, "the configuration was not applied: "+strings.ReplaceAll(err.Error(), "\n", "; "), "wait a few seconds, then reload again")
	var restart *RestartError
	switch {
	case errors.Is(err, errChangeInProgress), errors.Is(err, errStopping):
	case errors.As(err, &restart):
		f.Hints = []string{reloadAdvice(err)}
	default:
		f.Code, f.Status = string(config.InvalidValue), http.StatusUnprocessableEntity
		if problems, ok := errors.AsType[config.Errors](err); ok {
			f.Code = string(problems[0].Code)
		}
		f.Hints = []string{reloadAdvice(err)}
	}
	return admin.ReloadResult{}, f
}

// configurationNotes describes the settings that skip images. They do not degrade the status, because
// the operator may want that.
func configurationNotes(conf *config.Config) (notes []string, mentions []hint.Command) {
	for _, name := range conf.DisabledForward {
		note := config.DescribeDisabledForward(name)
		notes = append(notes, "server "+name+": "+note.Advice)
		mentions = append(mentions, note.Mentions...)
	}
	return notes, mentions
}

var reloadCommand = hint.Command{"reload"}

func describeReloadError(err error) string {
	return "the changed configuration has not been applied: " + ErrorLine(err)
}

// reloadAdvice says what to do about a configuration that Reload has read but not applied.
func reloadAdvice(err error) string {
	advice := "correct the configuration, verify it with orthanc-oauth check FILE, and reload"
	if errors.As(err, new(*RestartError)) {
		advice = "restart Orthanc (or the sidecar), or undo the change and reload"
	}
	return advice + "; until then the previous configuration stays in use"
}

// ErrorLine formats err as a single line. Each configuration error is prefixed with its code.
func ErrorLine(err error) string {
	all, ok := errors.AsType[config.Errors](err)
	if !ok {
		return strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	lines := make([]string, len(all))
	for i, e := range all {
		lines[i] = string(e.Code) + " " + e.Error()
	}
	return strings.Join(lines, "; ")
}
