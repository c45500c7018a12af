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
	return briefly(func() []Exposure {
		s := survey{seen: make(map[string]bool)}
		s.lookAt(files)
		return s.found
	})
}

// IsMissing reports whether a path leads nowhere. One whose mount hangs is not missing: a Reader
// says what is wrong with it.
func IsMissing(path string) bool {
	return briefly(func() bool {
		_, err := os.Stat(path)
		return err != nil
	})
}

// briefly returns what a look at files finds, or the zero value after surveyTime.
func briefly[T any](look func() T) (found T) {
	done := make(chan T, 1)
	taskgroup.New(nil).Go("survey files", func(context.Context) { done <- look() }) // nobody can wait for one that hangs
	select {
	case found = <-done:
	case <-time.After(surveyTime):
	}
	return found
}

// surveyTime is how long a look at the modes of all files may take.
const surveyTime = 3 * time.Second

// survey looks at each path once.
type survey struct {
	seen     map[string]bool
	accounts *accounts // nil until a group has to be known
	found    []Exposure
}

func (s *survey) lookAt(files []File) {
	for _, f := range files {
		s.look(f.Path, f.Secret, false)
	}
	for _, f := range files {
		for _, folder := range foldersOf(f.Path) {
			s.look(folder, false, true)
		}
	}
}

// The bits of everybody else in a mode; those of the group are three further left.
const (
	canRead  fs.FileMode = 4
	canWrite fs.FileMode = 2
)

// look judges a path. One above others is a folder that is not read itself: where it is
// sticky, nobody can replace what is another's.
func (s *survey) look(path string, secret, above bool) {
	info, err := os.Stat(path)
	if s.seen[path] || err != nil {
		return // whoever needs it will say so
	}
	s.seen[path] = true
	by, known := ownerOf(info)
	if !known {
		return
	}
	var matters fs.FileMode
	if secret {
		matters |= canRead
	}
	if above && info.Mode()&fs.ModeSticky == 0 || !above {
		matters |= canWrite
	}
	all, group := info.Mode()&matters, info.Mode()>>3&matters
	listed := group != 0 && listsOthers(path, by.orRoot)
	if by.user == 0 && by.group != 0 && !listed {
		group &^= canRead // root's file for a service, which cannot change it
	}
	if (all|group)&canWrite != 0 && isReadOnly(path) {
		all, group = all&^canWrite, group&^canWrite
	}
	if group != 0 && !listed && s.isPrivate(by) {
		group = 0
	}
	if all|group != 0 {
		s.found = append(s.found, Exposure{Path: path, Folder: info.IsDir(), Who: who(all, group, info.IsDir(), listed), Do: remedy(path, all, group, by)})
	}
}

func (s *survey) isPrivate(by owner) bool {
	if s.accounts == nil {
		s.accounts = readAccounts()
	}
	return s.accounts.isPrivate(by)
}

func who(all, group fs.FileMode, folder, listed bool) string {
	does := func(bits fs.FileMode) string {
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
	if all != 0 {
		parts = append(parts, "every user of this machine "+does(all))
	}
	if more := group &^ all; more != 0 {
		whose := "its group "
		if listed {
			whose = "its group or access list "
		}
		parts = append(parts, whose+does(more))
	}
	return strings.Join(parts, ", and ")
}

// remedy takes away what is too much and nothing else. A process that can read a file only
// because everybody can has to get it by its group instead.
func remedy(path string, all, group fs.FileMode, by owner) string {
	file := sanitize.Word(path, "file")
	switch {
	case all&canRead != 0 && os.Geteuid() == 0 && by == owner{}:
		return fmt.Sprintf("chmod 600 %s (or, if its reader is not root: chgrp GROUP-OF-THE-SERVICE %s && chmod 640 %s)", file, file, file)
	case all&canRead != 0 && os.Geteuid() != 0 && !by.isThisProcess():
		return fmt.Sprintf("chgrp %d %s && chmod 640 %s", os.Getegid(), file, file)
	}
	var less []string
	for _, part := range []struct {
		whose string
		bits  fs.FileMode
	}{{"g", group}, {"o", all}} {
		if part.bits != 0 {
			less = append(less, part.whose+"-"+map[fs.FileMode]string{canRead: "r", canWrite: "w", canRead | canWrite: "rw"}[part.bits])
		}
	}
	return "chmod " + strings.Join(less, ",") + " " + file
}

// maxLinks is how many links Linux follows.
const maxLinks = 40

// foldersOf returns the folders on the way to a file, from the nearest up, those of links
// to it included.
func foldersOf(path string) (folders []string) {
	path, err := filepath.Abs(path)
	for range maxLinks {
		if err != nil {
			break
		}
		near := filepath.Dir(path)
		folders = append(folders, above(near)...)
		if real, err := filepath.EvalSymlinks(near); err == nil && real != near {
			folders = append(folders, above(real)...)
		}
		if path, err = os.Readlink(path); err == nil && !filepath.IsAbs(path) {
			path = filepath.Join(near, path)
		}
	}
	return folders
}

func above(folder string) (all []string) {
	for {
		all = append(all, folder)
		up := filepath.Dir(folder)
		if up == folder {
			return all
		}
		folder = up
	}
}
