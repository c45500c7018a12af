package safefile

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"orthanc-oauth/internal/util/sanitize"
	"orthanc-oauth/internal/util/taskgroup"
)

// File is one that a process obeys: whoever can write it decides what the process does.
type File struct {
	Path   string
	Secret bool // it holds one, so that it matters as well who can read it
}

// Exposure is what others than its owner can do with a file, or with a folder on the way
// to one.
type Exposure struct {
	Path   string
	Folder bool
	Who    string // "every user of this machine can read it"
	Do     string // what ends that: a command
}

// Exposures returns one for each path that others can reach. It returns none where a mount
// hangs: whoever reads the files says so.
func Exposures(files []File) []Exposure {
	return runWithStatTimeout(func() []Exposure {
		s := permissionScan{visited: make(map[string]bool)}
		s.checkFiles(files)
		return s.found
	})
}

// IsMissing reports whether a path leads nowhere. One whose mount hangs is not missing: a Reader
// says what is wrong with it.
func IsMissing(path string) bool {
	return runWithStatTimeout(func() bool {
		_, err := os.Stat(path)
		return err != nil
	})
}

// runWithStatTimeout returns what a look at files finds, or the zero value after statTimeout.
func runWithStatTimeout[T any](inspect func() T) (result T) {
	done := make(chan T, 1)
	taskgroup.New(nil).Go("survey files", func(context.Context) { done <- inspect() }) // nobody can wait for one that hangs
	select {
	case result = <-done:
	case <-time.After(statTimeout):
	}
	return result
}

// statTimeout is how long a look at the modes of all files may take.
const statTimeout = 3 * time.Second

// permissionScan looks at each path once.
type permissionScan struct {
	visited  map[string]bool
	accounts *accountDB // nil until a group has to be known
	found    []Exposure
}

func (s *permissionScan) checkFiles(files []File) {
	for _, f := range files {
		s.checkPath(f.Path, f.Secret, false)
	}
	for _, f := range files {
		for _, folder := range parentFolders(f.Path) {
			s.checkPath(folder, false, true)
		}
	}
}

// The bits of everybody else in a mode; those of the group are three further left.
const (
	canRead  fs.FileMode = 4
	canWrite fs.FileMode = 2
)

// checkPath judges a path. One above others is a folder that is not read itself: where it is
// sticky, nobody can replace what is another's.
func (s *permissionScan) checkPath(path string, secret, isAncestor bool) {
	info, err := os.Stat(path)
	if s.visited[path] || err != nil {
		return // whoever needs it will say so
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
	hasACL := group != 0 && aclNamesOthers(path, owner.trustsUser)
	if owner.user == 0 && owner.group != 0 && !hasACL {
		group &^= canRead // root's file for a service, which cannot change it
	}
	if (others|group)&canWrite != 0 && isReadOnly(path) {
		others, group = others&^canWrite, group&^canWrite
	}
	if group != 0 && !hasACL && s.isPrivateGroup(owner) {
		group = 0
	}
	if others|group != 0 {
		s.found = append(s.found, Exposure{Path: path, Folder: info.IsDir(), Who: describeAccess(others, group, info.IsDir(), hasACL), Do: fixCommand(path, others, group, owner)})
	}
}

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

// fixCommand takes away what is too much and nothing else. A process that can read a file only
// because everybody can has to get it by its group instead.
func fixCommand(path string, others, group fs.FileMode, owner fileOwner) string {
	file := sanitize.Word(path, "file")
	switch {
	case others&canRead != 0 && os.Geteuid() == 0 && owner == fileOwner{}:
		return fmt.Sprintf("chmod 600 %s (or, if its reader is not root: chgrp GROUP-OF-THE-SERVICE %s && chmod 640 %s)", file, file, file)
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

// maxLinks is how many links Linux follows.
const maxLinks = 40

// parentFolders returns the folders on the way to a file, from the nearest up, those of links
// to it included.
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

func folderAndAncestors(folder string) (all []string) {
	for {
		all = append(all, folder)
		up := filepath.Dir(folder)
		if up == folder {
			return all
		}
		folder = up
	}
}
