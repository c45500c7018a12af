package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// What is written is for its owner, and for the group that a service reads it by. Others
// may read what has no secret in it, if somebody has allowed that.
const (
	secretMode   fs.FileMode = 0o600
	settingsMode fs.FileMode = 0o640
	publicMode   fs.FileMode = 0o644
)

// writeFileDurably writes a file, or leaves nothing of it behind. Replace puts it in the place of one
// that is there, whose owner and group it takes; without it such a file is an error. Nobody
// ever reads half of what replaces another, and it is on the disk before it has its name: a
// machine that loses power would have neither the old content nor the new one.
func writeFileDurably(name, content string, mode fs.FileMode, replace bool) error {
	var f *os.File
	var err error
	if replace {
		f, err = os.CreateTemp(filepath.Dir(name), ".orthanc-oauth-*") // mode 0600
	} else {
		f, err = os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, secretMode)
	}
	if err != nil {
		return err
	}
	_, err = f.WriteString(content)
	modeErr := f.Chmod(mode)
	if old, statErr := os.Stat(name); statErr == nil && replace {
		modeErr = inheritOwnerAndMode(f, old, mode)
	}
	err = errors.Join(err, modeErr, f.Sync(), f.Close())
	if err == nil && replace {
		err = os.Rename(f.Name(), name)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return syncFolder(name)
}

// syncFolder brings a file's name to the disk. Some file systems know no such
// thing, and the file is written all the same.
func syncFolder(file string) error {
	folder, err := os.Open(filepath.Dir(file))
	if err == nil {
		defer folder.Close() //nolint:errcheck // only read
		err = folder.Sync()
	}
	if err != nil && !errors.Is(err, syscall.EINVAL) {
		return fmt.Errorf("%s is written, but its folder could not be synced: %w", file, err)
	}
	return nil
}

// inheritOwnerAndMode gives a file the owner of the one it will replace, and no more readers than that has.
func inheritOwnerAndMode(f *os.File, old os.FileInfo, mode fs.FileMode) error {
	if owner, ok := old.Sys().(*syscall.Stat_t); ok {
		if err := f.Chown(int(owner.Uid), int(owner.Gid)); err != nil {
			return err
		}
	}
	maxMode := publicMode
	if mode == secretMode {
		maxMode = settingsMode
	}
	return f.Chmod(old.Mode().Perm()&maxMode | secretMode)
}
