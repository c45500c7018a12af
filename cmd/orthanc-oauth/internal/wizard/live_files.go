package wizard

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/internal/app/setup"
	"orthanc-oauth/internal/secret"
)

// If init overwrote a secret with that of another client, the other servers that use the file would send
// it to their own token endpoint. So would an instance that gets the file before the configuration.
// Such content gets a numbered file instead, such as archive.2.secret.

// previousConfig returns the output file as it was before this run. It has no servers if the file is
// missing or cannot be read.
func (d *configDraft) previousConfig() setup.ConfigFile {
	old, err := configfile.Read(d.output)
	if err != nil {
		return setup.ConfigFile{}
	}
	return old
}

// currentFile returns the numbered variant of defaultFile that the server uses, or else defaultFile.
func (d *configDraft) currentFile(defaultFile string) string {
	for _, name := range d.previousConfig().ServerFiles(d.Server) {
		if file := configfile.PathInFolderOf(d.output, name); isNumberedVariant(file, defaultFile) {
			return file
		}
	}
	return defaultFile
}

// secretFileOfClient returns the file in which another server has the secret of this server's client, or "".
// With one file for each client, none can be forgotten when the secret is replaced. A server that already
// has this client keeps its own file.
func (d *configDraft) secretFileOfClient(q setup.Question) string {
	if d.existing == nil {
		return ""
	}
	old := *d.existing
	keepsClient := old.HasServer(d.Server) && old.HasSameClient(d.Server, d.method, d.answers)
	for _, server := range old.ServerNames() {
		name := old.PresentAnswer(server, d.method, q, nil)
		if server == d.Server || name == "" || !old.HasSameClient(server, d.method, d.answers) {
			continue
		}
		file := configfile.PathInFolderOf(d.output, name)
		if machine.FileExists(file) && (!keepsClient || d.serverUsesFile(old, d.Server, file)) {
			return file
		}
	}
	return ""
}

// containsSecret reports whether an instance would read the given secret from file.
func containsSecret(file, text string) bool {
	content, readErr := os.ReadFile(file) //nolint:gosec // The configuration names the file.
	found, err := secret.OfFile(content)
	return readErr == nil && err == nil && found == text
}

// fileForContent returns the file to which init writes new content for the server. That is its
// current file, unless an instance may use that file with another client, or with other values for
// the settings in moreKeys.
func (d *configDraft) fileForContent(defaultFile, content string, moreKeys ...string) string {
	return d.replaceOrAvoid(d.currentFile(defaultFile), defaultFile, content, moreKeys...)
}

// replaceOrAvoid is like fileForContent, with file in place of the server's current file.
func (d *configDraft) replaceOrAvoid(file, defaultFile, content string, moreKeys ...string) string {
	if oldContent, err := os.ReadFile(file); !machine.FileExists(file) || err == nil && string(oldContent) == content {
		return file
	}
	old := d.previousConfig()
	users := slices.DeleteFunc(old.ServerNames(), func(server string) bool { return !d.serverUsesFile(old, server, file) })
	hasOtherClient := func(server string) bool { return !old.HasSameClient(server, d.method, d.answers, moreKeys...) }
	var reason string
	if i := slices.IndexFunc(users, hasOtherClient); i >= 0 {
		reason = fmt.Sprintf("server %q has used it with another address or client", users[i])
	} else if len(users) == 0 && old.HasServer(d.Server) {
		reason = "a running instance may still use it with earlier settings"
	}
	if reason != "" {
		unused := unusedVariant(defaultFile)
		d.warn(fmt.Sprintf("%s is unchanged, because %s; the configuration of %q now names the new file %s", file, reason, d.Server, unused))
		return unused
	}
	for _, server := range users {
		if server != d.Server {
			d.warn(fmt.Sprintf("server %q has the same client and also uses %s, so the new content applies to it too", server, file))
		}
	}
	return file
}

// warnAboutKeptSecret warns if the server gets another client but keeps its secret file. A later run
// of init cannot tell that an instance still uses that file with the previous client.
func (d *configDraft) warnAboutKeptSecret(old setup.ConfigFile) {
	for _, q := range d.method.Questions {
		file := d.answers[q.Name]
		if q.Kind == setup.Secret && d.serverUsesFile(old, d.Server, file) && !old.HasSameClient(d.Server, d.method, d.answers) {
			d.warn("the token endpoint or the client changes, but the secret in " + file + " stays. If you need another secret, save it in a new file and name that with --" +
				q.Name + ", so that neither endpoint gets the secret of the other")
		}
	}
}

func (d *configDraft) serverUsesFile(conf setup.ConfigFile, server, file string) bool {
	target, targetErr := os.Stat(file)
	return slices.ContainsFunc(conf.ServerFiles(server), func(name string) bool {
		named, err := os.Stat(configfile.PathInFolderOf(d.output, name))
		return targetErr == nil && err == nil && os.SameFile(named, target)
	})
}

// hasDefaultAnswer reports whether the answer to q is what init chooses if the flag is left out.
func (d *configDraft) hasDefaultAnswer(q setup.Question) bool {
	answer, defaultAnswer := d.answers[q.Name], d.answers.Expand(q.Default)
	return answer == defaultAnswer || q.Kind == setup.Secret && isNumberedVariant(answer, defaultAnswer)
}

// unusedVariant returns the first numbered variant of defaultFile that does not exist.
func unusedVariant(defaultFile string) string {
	stem, extension := splitExtension(defaultFile)
	for number := 2; ; number++ {
		if file := fmt.Sprintf("%s.%d%s", stem, number, extension); !machine.FileExists(file) {
			return file
		}
	}
}

var fileNumberPattern = regexp.MustCompile(`^\.\d+$`)

func isNumberedVariant(file, defaultFile string) bool {
	stem, extension := splitExtension(defaultFile)
	rest, hasStem := strings.CutPrefix(file, stem)
	number, hasExtension := strings.CutSuffix(rest, extension)
	return hasStem && hasExtension && fileNumberPattern.MatchString(number)
}

func splitExtension(file string) (stem, extension string) {
	extension = filepath.Ext(file)
	return strings.TrimSuffix(file, extension), extension
}
