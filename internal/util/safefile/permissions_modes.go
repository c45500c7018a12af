//go:build unix

package safefile

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"orthanc-oauth/internal/util/sanitize"
)

// findExposures implements FindExposures with the modes of the files.
func findExposures(files []File) []Exposure {
	s := permissionScan{visited: make(map[string]bool)}
	for _, f := range files {
		s.checkPath(f.Path, f.Secret, false)
	}
	for _, f := range files {
		for _, folder := range parentFolders(f.Path) {
			s.checkPath(folder, false, true)
		}
	}
	return s.found
}

// permissionScan collects exposures, checking each path once.
type permissionScan struct {
	visited  map[string]bool
	accounts *accountDB // read on first use
	found    []Exposure
}

// These are the mode bits for other users. The group's bits are three positions further left.
const (
	canRead  fs.FileMode = 4
	canWrite fs.FileMode = 2
)

// checkPath records an exposure of the path, if there is one. isAncestor marks a parent folder
// whose listing the process does not read. Such a folder may be writable if it is sticky, because
// users then cannot replace each other's files.
func (s *permissionScan) checkPath(path string, secret, isAncestor bool) {
	info, err := os.Stat(path)
	if s.visited[path] || err != nil {
		return // The code that reads the file reports the error.
	}
	s.visited[path] = true
	owner, known := ownerOf(info)
	if !known {
		return
	}
	var relevant fs.FileMode
	if secret {
		relevant |= canRead
	}
	if isAncestor && info.Mode()&fs.ModeSticky == 0 || !isAncestor {
		relevant |= canWrite
	}
	others, group := info.Mode()&relevant, info.Mode()>>3&relevant
	hasACL := group != 0 && aclHasGroupOrUntrustedUser(path, owner.trustsUser)
	if owner.user == 0 && owner.group != 0 && !hasACL {
		group &^= canRead // Root shares the file with a service's group on purpose.
	}
	if (others|group)&canWrite != 0 && isShieldedByMount(path) {
		others, group = others&^canWrite, group&^canWrite
	}
	if group != 0 && !hasACL && s.isPrivateGroup(owner) {
		group = 0
	}
	if others|group != 0 {
		s.found = append(s.found, Exposure{Path: path, Folder: info.IsDir(), Description: describeAccess(others, group, info.IsDir(), hasACL), Fix: fixCommand(path, others, group, owner)})
	}
}

// isShieldedByMount reports whether a mount keeps other users from writing to a path, whatever its mode.
func isShieldedByMount(path string) bool { return isOnReadOnlyMount(path) || isEmptyDirVolume(path) }

func (s *permissionScan) isPrivateGroup(owner fileOwner) bool {
	if s.accounts == nil {
		s.accounts = readAccounts()
	}
	return s.accounts.isPrivateGroup(owner)
}

func describeAccess(others, group fs.FileMode, folder, hasACL bool) string {
	describe := func(bits fs.FileMode) string {
		switch {
		case folder:
			return "can replace files in it"
		case bits == canRead|canWrite:
			return "can read and write it"
		case bits == canRead:
			return "can read it"
		}
		return "can write it"
	}
	var parts []string
	if others != 0 {
		parts = append(parts, "every user of this machine "+describe(others))
	}
	if more := group &^ others; more != 0 {
		subject := "its group "
		if hasACL {
			subject = "its group or access list "
		}
		parts = append(parts, subject+describe(more))
	}
	return strings.Join(parts, ", and ")
}

// fixCommand returns a shell command that removes only the excess permissions. If that would also
// lock out this process, the command first gives the file to the process's group.
func fixCommand(path string, others, group fs.FileMode, owner fileOwner) string {
	file := sanitize.ShellArgOrPlaceholder(path, "file")
	switch {
	case others&canRead != 0 && os.Geteuid() == 0 && owner == fileOwner{}:
		return fmt.Sprintf("chmod 600 %s (or, if the service does not run as root: chgrp GROUP-OF-THE-SERVICE %s && chmod 640 %s)", file, file, file)
	case others&canRead != 0 && os.Geteuid() != 0 && !owner.includesThisProcess():
		return fmt.Sprintf("chgrp %d %s && chmod 640 %s", os.Getegid(), file, file)
	}
	var removals []string
	for _, part := range []struct {
		whose string
		bits  fs.FileMode
	}{{"g", group}, {"o", others}} {
		if part.bits != 0 {
			removals = append(removals, part.whose+"-"+map[fs.FileMode]string{canRead: "r", canWrite: "w", canRead | canWrite: "rw"}[part.bits])
		}
	}
	return "chmod " + strings.Join(removals, ",") + " " + file
}

// maxLinks is the number of symbolic links that Linux follows.
const maxLinks = 40

// parentFolders returns all ancestor folders of a file, nearest first. If the path involves
// symbolic links, it includes the ancestors of their targets.
func parentFolders(path string) (folders []string) {
	path, err := filepath.Abs(path)
	for range maxLinks {
		if err != nil {
			break
		}
		dir := filepath.Dir(path)
		folders = append(folders, folderAndAncestors(dir)...)
		if real, err := filepath.EvalSymlinks(dir); err == nil && real != dir {
			folders = append(folders, folderAndAncestors(real)...)
		}
		if path, err = os.Readlink(path); err == nil && !filepath.IsAbs(path) {
			path = filepath.Join(dir, path)
		}
	}
	return folders
}
