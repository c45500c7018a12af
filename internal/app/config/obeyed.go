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
const public, private = false, true

// obey notes a file that decides what a process does.
func (c *checker) obey(at place, name string, secret bool) {
	file, err := filepath.Abs(name)
	if name == "" || err != nil {
		return // without a working directory no relative name leads anywhere
	}
	i := slices.IndexFunc(c.obeyed, func(f safefile.File) bool { return f.Path == file })
	if i < 0 {
		c.obeyed, c.named[file] = append(c.obeyed, safefile.File{Path: file, Secret: secret}), at
	} else if secret && !c.obeyed[i].Secret {
		c.obeyed[i].Secret, c.named[file] = true, at
	}
}

// path returns the file that a configured name means, which is obeyed from then on.
func (c *checker) path(at place, name string, secret bool) string {
	name = c.locate(at, name)
	c.obey(at, name, secret)
	return name
}

// read puts its path in the place of a name, and returns what the file holds or says why not.
func (c *checker) read(at place, name *string, limit int64, secret bool) (content []byte, ok bool) {
	*name = c.path(at, *name, secret)
	content, err := c.opts.Files.Read(*name, limit)
	if err != nil {
		c.refuse(at, InvalidValue, "%v", err)
	}
	return content, err == nil
}

// locate looks a relative name up in the working directory, which of a service is /, and
// then where Orthanc looks for its own: in the folder of the configuration.
func (c *checker) locate(at place, name string) string {
	if name == "" || filepath.IsAbs(name) || len(c.opts.From) == 0 {
		return name
	}
	folder := c.opts.From[0]
	if !isFolder(folder) {
		folder = filepath.Dir(folder)
	}
	beside := filepath.Join(folder, name)
	if safefile.IsMissing(name) || c.opts.Elsewhere && !safefile.IsMissing(beside) {
		return beside
	}
	if c.opts.Elsewhere {
		c.warn(at, "file %q is in this command's working directory only; an instance looks for it in %q", name, folder)
	}
	return name
}

// warnExposed warns of files that others than their owners can change, or read where they
// hold a secret: one line for each.
func (c *checker) warnExposed() {
	c.obeyOwnFiles()
	for _, e := range safefile.Exposures(c.obeyed) {
		what := "file %q is part of the configuration, and %s; run: %s"
		switch {
		case e.Folder:
			what = "folder %q leads to files of the configuration, and %s; run: %s"
		case slices.Contains(c.obeyed, safefile.File{Path: e.Path, Secret: true}):
			what = "file %q holds a secret, and %s; run: %s"
		}
		c.warnUnsafe(c.named[e.Path], what, e.Path, e.Who, e.Do)
		c.warnings[len(c.warnings)-1].Exposed = true
	}
}

// obeyOwnFiles adds what the configuration itself was read from, and the CA files that the
// environment names. Of a folder that is the folder as well: a file more in it is one more
// that is read.
func (c *checker) obeyOwnFiles() {
	file, _ := c.opts.Getenv("SSL_CERT_FILE")
	folders, _ := c.opts.Getenv("SSL_CERT_DIR")
	for _, name := range append(filepath.SplitList(folders), file) {
		c.obey(place{}, name, public)
	}
	for _, name := range c.opts.From {
		names := []string{name}
		if isFolder(name) {
			c.obey(place{}, name, public)
			names, _ = jsonFiles(name) // it could be read a moment ago
		}
		for _, name := range names {
			if info, err := os.Stat(name); err == nil && info.Mode().IsRegular() {
				c.obey(place{}, name, holdsSecret(name))
			}
		}
	}
}

// holdsSecret reports whether one of the configuration's files holds a secret of ours
// itself, and not only the name of a variable.
func holdsSecret(file string) bool {
	text, _ := readRegular(file)
	// An error of a variable that stands for a number does not matter here.
	read, _ := readJSON(text, Options{Expand: true, Getenv: func(string) (string, bool) { return "", false }})
	root := objectAt(read.tree)
	if strings.Contains(withoutUnset(valueOr(root["HttpProxy"], "")), "@") {
		return true
	}
	doc, err := locate(root)
	if err != nil {
		return false
	}
	walker{newChecker(Options{Sidecar: true}), doc}.canonical()
	return strings.Contains(fmt.Sprint(doc.redacted()), secret.Redacted)
}
