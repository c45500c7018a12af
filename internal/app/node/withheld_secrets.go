package node

import (
	"errors"
	"io/fs"
	"slices"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/util/hint"
)

// A changed secret file applies within seconds, but changed settings only at a reload. An operator who has
// entered another identity provider and saves its secret in the same file would thus send that secret to the
// old provider. The node's reader therefore withholds every change of a secret file from all its callers,
// until the configuration files show that the file still belongs to the same client.

// withheldAdvice says what to do about a withheld file. Undoing only the settings would release the file.
var withheldAdvice = hint.Do("make sure that the new content is right for every server that names the file, then run {command}"+
	"; to undo the change instead, restore that file before the configuration", reloadCommand)

// withheldFile is a changed secret file that waits for a reload.
type withheldFile struct {
	path    string
	servers []string // the servers that keep using its previous content
	cause   string
}

func (f withheldFile) describe() string {
	return "the changed file " + f.path + " waits for a reload, because " + f.cause + "; its previous content stays in use"
}

// guardSecretFiles makes the reader withhold changes to the secret files of conf.
func (n *Node) guardSecretFiles(conf *config.Config) {
	var paths []string
	for _, s := range conf.Servers {
		paths = append(paths, s.SecretFiles()...)
	}
	n.files.Guard(paths)
}

// releaseSecretFiles accepts the changed secret files that need not wait for a reload. It reads the
// configuration only if a file has changed. The caller must hold secretWatcher.changeLock.
func (n *Node) releaseSecretFiles() {
	var waiting []withheldFile
	if changed := n.files.Withheld(); len(changed) > 0 {
		onDisk, err := n.previewConfig()
		for _, path := range changed {
			if cause := n.causeToWithhold(path, onDisk, err); cause != "" {
				waiting = append(waiting, withheldFile{path, n.serversUsing(path), cause})
			} else {
				n.files.Release(path)
			}
		}
	}
	n.setWithheldFiles(waiting)
}

// causeToWithhold says why a changed file has to wait, given the results of previewConfig. It returns "" if
// the file may be used now.
func (n *Node) causeToWithhold(path string, onDisk *config.Config, err error) string {
	problems, _ := errors.AsType[config.Errors](err)
	switch {
	case onDisk != nil && n.currentState().conf.GivesFileAnotherClient(onDisk, path):
		return "the configuration gives it another token endpoint or client"
	case n.currentState().conf.IsRotatedByPlatform(path): // Waiting on a mere suspicion would stop all uploads within the hour.
	case slices.ContainsFunc(problems, func(p *config.Error) bool { return p.WholeFile }):
		return "the configuration cannot be parsed, and may give it another token endpoint or client"
	case problems == nil && errors.Is(err, fs.ErrPermission):
		return "the configuration cannot be read, and may give it another token endpoint or client"
	}
	return ""
}

func (n *Node) serversUsing(path string) (names []string) {
	for _, s := range n.currentState().conf.Servers {
		if slices.Contains(s.SecretFiles(), path) {
			names = append(names, s.Name)
		}
	}
	return names
}

// setWithheldFiles records the files that wait for a reload, and logs each of them once.
func (n *Node) setWithheldFiles(files []withheldFile) {
	previous := n.withheldFiles()
	n.withheld.Store(&files)
	hasChanged := len(files) != len(previous)
	for _, f := range files {
		if !slices.ContainsFunc(previous, func(old withheldFile) bool { return old.describe() == f.describe() }) {
			hasChanged = true
			n.cfg.Log.Warn("secret file changed, but waits for a reload; the old secret stays in use", "file", f.path, "cause", f.cause, "hint", withheldAdvice.Advice)
		}
	}
	if hasChanged {
		n.doctor.ForgetReport()
	}
}

func (n *Node) withheldFiles() []withheldFile {
	if files := n.withheld.Load(); files != nil {
		return *files
	}
	return nil
}
