package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// These are the modes of written files. Secrets and settings are for the owner and at most the
// group through which a service reads them. Only files without secrets may be readable by others.
const (
	secretMode   fs.FileMode = 0o600
	settingsMode fs.FileMode = 0o640
	publicMode   fs.FileMode = 0o644
)

// writeFileDurably writes and syncs a file, and removes it again on failure. If replace is false,
// an existing file is an error. If replace is true, an existing file is replaced atomically and
// keeps its owner and group. The new content is synced before the rename, because otherwise a power
// loss could destroy both the old and the new content.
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

// syncFolder syncs the folder of file, which makes the file's name durable. It is not an error if
// the file system cannot sync folders.
func syncFolder(file string) error {
	folder, err := os.Open(filepath.Dir(file))
	if err == nil {
		defer folder.Close() //nolint:errcheck // opened read-only
		err = folder.Sync()
	}
	if err != nil && !errors.Is(err, syscall.EINVAL) {
		return fmt.Errorf("%s is written, but its folder could not be synced: %w", file, err)
	}
	return nil
}

// inheritOwnerAndMode gives f the owner and group of the file that it will replace, and no more
// readers than that file has. A secret never stays readable by all users.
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
