package safefile

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"orthanc-oauth/internal/util/sanitize"
	"orthanc-oauth/internal/util/taskgroup"
)

// File is a file that controls this process, so any user who can write it can decide what the
// process does.
type File struct {
	Path   string
	Secret bool // the file contains a secret, so read access matters too
}

// Exposure describes the access that users other than the owner have to a file, or to one of its
// parent folders.
type Exposure struct {
	Path        string
	Folder      bool
	Description string // for example "every user of this machine can read it"
	Fix         string // a shell command that removes the access
}

// FindExposures checks the files and their parent folders, and returns an Exposure for each one
// that gives other users too much access. If a mount hangs, it returns nothing; that problem is
// reported when the files are read.
func FindExposures(files []File) []Exposure {
	return runWithStatTimeout(func() []Exposure {
		s := permissionScan{visited: make(map[string]bool)}
		s.checkFiles(files)
		return s.found
	})
}

// IsMissing reports whether a path is known not to exist. A path that is inaccessible or on a hung
// mount does not count as missing, so that a Reader can report the real problem.
func IsMissing(path string) bool { return isNotExist(statError(path)) }

// IsInaccessible reports whether a path may exist but cannot be examined, usually because the
// process may not enter its folder.
func IsInaccessible(path string) bool {
	err := statError(path)
	return err != nil && !isNotExist(err)
}

// runningStats maps each path that is being examined to the time at which that began. It is shared
// by the whole process, because a call that hangs keeps its thread even if Orthanc is reset.
var runningStats sync.Map

// statError returns the error of os.Stat, or nil if the call hangs. While one call hangs, later
// calls for the same path return at once, so that they cost neither more time nor more threads.
func statError(path string) error {
	startedAt, running := runningStats.LoadOrStore(path, time.Now())
	if running && time.Since(startedAt.(time.Time)) >= statTimeout {
		return nil
	}
	return runWithStatTimeout(func() error {
		if !running {
			defer runningStats.Delete(path)
		}
		_, err := os.Stat(path)
		return err
	})
}

func isNotExist(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// runWithStatTimeout returns the result of inspect, or the zero value if inspect takes longer than
// statTimeout.
func runWithStatTimeout[T any](inspect func() T) (result T) {
	done := make(chan T, 1)
	taskgroup.New(nil).Go("survey files", func(context.Context) { done <- inspect() }) // The group is not closed, because the task may hang forever.
	select {
	case result = <-done:
	case <-time.After(statTimeout):
	}
	return result
}

// statTimeout bounds the time for checking the modes of all files.
const statTimeout = 3 * time.Second

// permissionScan collects exposures, checking each path once.
type permissionScan struct {
	visited  map[string]bool
	accounts *accountDB // read on first use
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
	if (others|group)&canWrite != 0 && isOnReadOnlyMount(path) {
		others, group = others&^canWrite, group&^canWrite
	}
	if group != 0 && !hasACL && s.isPrivateGroup(owner) {
		group = 0
	}
	if others|group != 0 {
		s.found = append(s.found, Exposure{Path: path, Folder: info.IsDir(), Description: describeAccess(others, group, info.IsDir(), hasACL), Fix: fixCommand(path, others, group, owner)})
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
