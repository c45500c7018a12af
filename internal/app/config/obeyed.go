package config

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"orthanc-oauth/internal/secret"
	"orthanc-oauth/internal/util/safefile"
)

// Whether a file holds a secret, so that it matters who can read it.
const publicFile, privateFile = false, true

// trackTrustedFile notes a file that decides what a process does.
func (c *checker) trackTrustedFile(at keyPath, name string, secret bool) {
	file, err := filepath.Abs(name)
	if name == "" || err != nil {
		return // without a working directory no relative name leads anywhere
	}
	i := slices.IndexFunc(c.trustedFiles, func(f safefile.File) bool { return f.Path == file })
	if i < 0 {
		c.trustedFiles, c.firstNamedAt[file] = append(c.trustedFiles, safefile.File{Path: file, Secret: secret}), at
	} else if secret && !c.trustedFiles[i].Secret {
		c.trustedFiles[i].Secret, c.firstNamedAt[file] = true, at
	}
}

// resolveAndTrack returns the file that a configured name means, which is obeyed from then on.
func (c *checker) resolveAndTrack(at keyPath, name string, secret bool) string {
	name = c.resolvePath(at, name)
	c.trackTrustedFile(at, name, secret)
	return name
}

// readTrustedFile puts its path in the place of a name, and returns what the file holds or says why not.
func (c *checker) readTrustedFile(at keyPath, name *string, limit int64, secret bool) (content []byte, ok bool) {
	*name = c.resolveAndTrack(at, *name, secret)
	content, err := c.opts.Files.Read(*name, limit)
	if err != nil {
		c.addError(at, InvalidValue, "%v", err)
	}
	return content, err == nil
}

// resolvePath looks a relative name up in the working directory, which of a service is /, and
// then where Orthanc looks for its own: in the folder of the configuration.
func (c *checker) resolvePath(at keyPath, name string) string {
	if name == "" || filepath.IsAbs(name) || len(c.opts.From) == 0 {
		return name
	}
	folder := c.opts.From[0]
	if !isFolder(folder) {
		folder = filepath.Dir(folder)
	}
	inConfigFolder := filepath.Join(folder, name)
	if safefile.IsMissing(name) || c.opts.Elsewhere && !safefile.IsMissing(inConfigFolder) {
		return inConfigFolder
	}
	if c.opts.Elsewhere {
		c.warn(at, "file %q is in this command's working directory only; an instance looks for it in %q", name, folder)
	}
	return name
}

// warnFilePermissions warns of files that others than their owners can change, or read where they
// hold a secret: one line for each.
func (c *checker) warnFilePermissions() {
	c.trackConfigAndCAFiles()
	for _, e := range safefile.Exposures(c.trustedFiles) {
		format := "file %q is part of the configuration, and %s; run: %s"
		switch {
		case e.Folder:
			format = "folder %q leads to files of the configuration, and %s; run: %s"
		case slices.Contains(c.trustedFiles, safefile.File{Path: e.Path, Secret: true}):
			format = "file %q holds a secret, and %s; run: %s"
		}
		c.warnUnsafe(c.firstNamedAt[e.Path], format, e.Path, e.Who, e.Do)
		c.warnings[len(c.warnings)-1].Exposed = true
	}
}

// trackConfigAndCAFiles adds what the configuration itself was read from, and the CA files that the
// environment names. Of a folder that is the folder as well: a file more in it is one more
// that is read.
func (c *checker) trackConfigAndCAFiles() {
	file, _ := c.opts.Getenv("SSL_CERT_FILE")
	folders, _ := c.opts.Getenv("SSL_CERT_DIR")
	for _, name := range append(filepath.SplitList(folders), file) {
		c.trackTrustedFile(keyPath{}, name, publicFile)
	}
	for _, name := range c.opts.From {
		names := []string{name}
		if isFolder(name) {
			c.trackTrustedFile(keyPath{}, name, publicFile)
			names, _ = jsonFiles(name) // it could be read a moment ago
		}
		for _, name := range names {
			if info, err := os.Stat(name); err == nil && info.Mode().IsRegular() {
				c.trackTrustedFile(keyPath{}, name, holdsSecret(name))
			}
		}
	}
}

// holdsSecret reports whether one of the configuration's files holds a secret of ours
// itself, and not only the name of a variable.
func holdsSecret(file string) bool {
	text, _ := readRegularFile(file)
	// An error of a variable that stands for a number does not matter here.
	read, _ := readJSON(text, Options{Expand: true, Getenv: func(string) (string, bool) { return "", false }})
	root := objectAt(read.tree)
	if strings.Contains(stripUnsetVariables(valueOr(root["HttpProxy"], "")), "@") {
		return true
	}
	doc, err := findSection(root)
	if err != nil {
		return false
	}
	normalizer{newChecker(Options{Sidecar: true}), doc}.normalizeSection()
	return strings.Contains(fmt.Sprint(doc.redactedSection()), secret.Redacted)
}
