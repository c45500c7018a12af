package config

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"orthanc-oauth/internal/secret"
	"orthanc-oauth/internal/util/safefile"
	"orthanc-oauth/internal/util/textfile"
)

// These constants are the values for the parameter "secret" of the functions below. A private file
// holds a secret, so other users must not be able to read it.
const publicFile, privateFile = false, true

// trackTrustedFile registers a file that controls the process, so that warnFilePermissions checks
// it.
func (c *checker) trackTrustedFile(at keyPath, name string, secret bool) {
	file, err := filepath.Abs(name)
	if name == "" || err != nil {
		return // without a working directory, a relative name cannot be opened anyway
	}
	i := slices.IndexFunc(c.trustedFiles, func(f safefile.File) bool { return f.Path == file })
	if i < 0 {
		c.trustedFiles, c.firstNamedAt[file] = append(c.trustedFiles, safefile.File{Path: file, Secret: secret}), at
	} else if secret && !c.trustedFiles[i].Secret {
		c.trustedFiles[i].Secret, c.firstNamedAt[file] = true, at
	}
}

// trackTrustedFolder is like trackTrustedFile, for a folder all of whose files are read.
func (c *checker) trackTrustedFolder(name string) {
	if path, err := filepath.Abs(name); name != "" && err == nil {
		c.trustedFiles = append(c.trustedFiles, safefile.File{Path: path, Folder: true})
	}
}

// requiredFiles returns the files that have been registered so far, except those of an AWS profile,
// whose place depends on the user who runs the process.
func (c *checker) requiredFiles() (paths []string) {
	for _, file := range c.trustedFiles {
		if c.firstNamedAt[file.Path].key != "Profile" {
			paths = append(paths, file.Path)
		}
	}
	return paths
}

// resolveAndTrack resolves a configured file name, registers the file as trusted, and returns its
// path. If the name may be a secret that was pasted by mistake, the file is not registered, and
// read errors will not show the name.
func (c *checker) resolveAndTrack(at keyPath, name string, secret bool) string {
	c.rejectUnescapedBackslashes(at, name)
	if c.mayBePastedSecret(name) {
		path := c.inConfigFolder(name)
		c.opts.Files.Conceal(path)
		return path
	}
	name = c.resolvePath(at, name)
	c.trackTrustedFile(at, name, secret)
	return name
}

// readTrustedFile replaces *name by its resolved path, registers the file as trusted, and returns
// its content. It records an error if the file cannot be read.
func (c *checker) readTrustedFile(at keyPath, name *string, limit int64, secret bool) (content []byte, ok bool) {
	*name = c.resolveAndTrack(at, *name, secret)
	content, err := c.opts.Files.Read(*name, limit)
	if err != nil {
		c.addError(at, InvalidValue, "%v", err)
	}
	return content, err == nil
}

// resolvePath looks for a relative file name first in the working directory, which is / for a
// service, and then in the configuration's folder, where Orthanc looks for its own files.
func (c *checker) resolvePath(at keyPath, name string) string {
	if name == "" || filepath.IsAbs(name) || len(c.opts.SourcePaths) == 0 {
		return name
	}
	inConfigFolder := c.inConfigFolder(name)
	if safefile.IsMissing(name) || c.opts.OtherWorkingDir && !safefile.IsMissing(inConfigFolder) {
		return inConfigFolder
	}
	// The name cannot be accessed in the working directory. It is kept only if the configuration's
	// folder has no such file, so that the error says "permission denied" rather than "no such
	// file". It is never kept if the working directory itself is closed, such as /root, or if
	// Orthanc uses a different one.
	if safefile.IsInaccessible(name) && (c.opts.OtherWorkingDir || !safefile.IsMissing(inConfigFolder) || safefile.IsInaccessible(".")) {
		return inConfigFolder
	}
	if c.opts.OtherWorkingDir {
		c.warn(at, "file %q exists only in the current directory, but Orthanc will look for %q; use an absolute path", name, inConfigFolder)
	}
	return name
}

// inConfigFolder returns the path that a file name has relative to the configuration's folder.
func (c *checker) inConfigFolder(name string) string {
	if filepath.IsAbs(name) || len(c.opts.SourcePaths) == 0 {
		return name
	}
	folder := c.opts.SourcePaths[0]
	if !isFolder(folder) {
		folder = filepath.Dir(folder)
	}
	return filepath.Join(folder, name)
}

// warnFilePermissions adds a warning for each trusted file that other users can change, and for
// each secret file that other users can read.
func (c *checker) warnFilePermissions() {
	c.trackConfigAndCAFiles()
	for _, e := range safefile.FindExposures(c.trustedFiles) {
		format := "file %q is part of the configuration, but %s; run: %s"
		switch {
		case e.Folder:
			format = "folder %q contains files of the configuration, but %s; run: %s"
		case slices.Contains(c.trustedFiles, safefile.File{Path: e.Path, Secret: true}):
			format = "file %q contains a secret, but %s; run: %s"
		}
		c.warnUnsafe(c.firstNamedAt[e.Path], format, e.Path, e.Description, e.Fix)
		c.warnings[len(c.warnings)-1].Exposed = true
	}
}

// trackConfigAndCAFiles registers as trusted the configuration's own files and the CA files that
// the environment names. A configuration folder is registered too, because any file that is added
// to it will be read.
func (c *checker) trackConfigAndCAFiles() {
	file, _ := c.opts.Getenv("SSL_CERT_FILE")
	folders, _ := c.opts.Getenv("SSL_CERT_DIR")
	for _, name := range filepath.SplitList(folders) {
		c.trackTrustedFolder(name)
	}
	c.trackTrustedFile(keyPath{}, file, publicFile)
	for _, name := range c.opts.SourcePaths {
		names := []string{name}
		if isFolder(name) {
			c.trackTrustedFolder(name)
			names, _ = jsonFiles(name) // the folder was readable a moment ago
		}
		for _, name := range names {
			if info, err := os.Stat(name); err == nil && info.Mode().IsRegular() {
				c.trackTrustedFile(keyPath{}, name, holdsSecret(name))
			}
		}
	}
}

// holdsSecret reports whether a configuration file contains one of this product's secrets
// literally, not just as a reference to an environment variable.
func holdsSecret(file string) bool {
	text, _ := readRegularFile(file)
	// All variables are left unset. The error that this causes for a variable in place of a number
	// does not matter here.
	read, _ := readJSON(textfile.Decode(text), Options{Expand: true, Getenv: func(string) (string, bool) { return "", false }})
	root := objectAt(read.tree)
	if strings.Contains(stripUnsetVariables(valueOr(root["HttpProxy"], "")), "@") {
		return true
	}
	doc, err := findSection(root)
	if err != nil {
		return false
	}
	normalizer{newChecker(Options{Sidecar: true}), doc}.normalizeSection()
	return strings.Contains(fmt.Sprint(doc.redactSection()), secret.Redacted)
}
