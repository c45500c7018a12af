package safefile

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// File is a file that controls this process, so any user who can write it can decide what the
// process does.
type File struct {
	Path   string
	Secret bool // the file contains a secret, so read access matters too
	Folder bool // the path should be a folder, all of whose files are read
}

// hasWrongType reports whether the path is a device, a pipe, or a folder in place of a file.
func (f File) hasWrongType() bool {
	info, err := os.Stat(f.Path)
	if err != nil {
		return false
	}
	if f.Folder {
		return !info.IsDir()
	}
	return !info.Mode().IsRegular()
}

// Exposure describes the access that users other than the owner have to a file, or to one of its
// parent folders.
type Exposure struct {
	Path        string
	Folder      bool
	Description string // for example "every user of this machine can read it"
	Fix         string // a shell command that removes the access
	// ForeignOwner means that the path belongs to another user. Only Windows reports that, because
	// there every user may create files and folders in the place that is meant for configurations.
	ForeignOwner bool
}

// FindExposures checks the files and their parent folders, and returns an Exposure for each one
// that gives other users too much access. If a mount hangs, it returns nothing; that problem is
// reported when the files are read. So is a path of the wrong type, which it skips, because a fix
// for a path such as /tmp or /dev/null would damage the machine.
func FindExposures(files []File) []Exposure {
	return runWithTimeout(statTimeout, func() []Exposure {
		return findExposures(slices.DeleteFunc(slices.Clone(files), File.hasWrongType))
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
	return runWithTimeout(statTimeout, func() error {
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

// runWithTimeout returns the result of inspect, or the zero value if inspect takes too long.
func runWithTimeout[T any](timeout time.Duration, inspect func() T) (result T) {
	done := make(chan T, 1)
	taskgroup.New(nil).Go("survey files", func(context.Context) { done <- inspect() }) // The group is not closed, because the task may hang forever.
	select {
	case result = <-done:
	case <-time.After(timeout):
	}
	return result
}

// statTimeout bounds the time for checking the modes of all files.
const statTimeout = 3 * time.Second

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
