//go:build unix

package atomicfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// CheckFolderWritable returns an error if this process may not create files in folder.
func CheckFolderWritable(folder string) error { return unix.Access(folder, unix.W_OK) }

// CreatePrivateFolder creates a folder for secrets, unless it exists.
func CreatePrivateFolder(name string) error { return os.MkdirAll(name, 0o700) }

// backUpWithAccess gives a file a second name. A hard link also keeps the owner and the mode.
func backUpWithAccess(name, backup string) error { return os.Link(name, backup) }

// Stream writes and syncs a file, and removes it again on failure. If replace is false,
// an existing file is an error. If replace is true, an existing file is replaced atomically and
// keeps its owner and group. The new content is synced before the rename, because otherwise a power
// loss could destroy both the old and the new content.
func Stream(name string, content func(io.Writer) error, mode fs.FileMode, replace bool) error {
	return writeFileWithAccess(name, content, replace, func(f *os.File) error {
		if old, err := os.Stat(name); err == nil && replace {
			return inheritOwnerAndMode(f, old, mode)
		}
		return f.Chmod(mode)
	})
}

// Rewrite atomically replaces the content of an existing file. The file keeps its owner,
// group, exact mode and access control list. If name is a symbolic link, its target is rewritten.
func Rewrite(name, content string) error {
	target, err := filepath.EvalSymlinks(name)
	if err != nil {
		return err
	}
	old, err := os.Stat(target)
	if err != nil {
		return err
	}
	return writeFileWithAccess(target, fromString(content), true, func(f *os.File) error {
		return errors.Join(InheritOwner(f, old), f.Chmod(old.Mode().Perm()), inheritACL(f, target))
	})
}

// writeFileWithAccess implements Stream and Rewrite. It calls setAccess to set
// the owner and mode of the new file before that file replaces the old one.
func writeFileWithAccess(name string, content func(io.Writer) error, replace bool, setAccess func(*os.File) error) error {
	var f *os.File
	var err error
	if replace {
		f, err = os.CreateTemp(filepath.Dir(name), ".orthanc-oauth-*") // mode 0600
	} else {
		f, err = os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, SecretMode)
	}
	if err != nil {
		return err
	}
	err = content(f)
	err = errors.Join(err, setAccess(f), f.Sync(), f.Close())
	if err == nil && replace {
		err = os.Rename(f.Name(), name)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return syncParentFolder(name)
}

// syncParentFolder syncs the folder of file, which makes the file's name durable. It is not an error if
// the file system cannot sync folders.
func syncParentFolder(file string) error {
	folder, err := os.Open(filepath.Dir(file))
	if err == nil {
		defer folder.Close() //nolint:errcheck // opened read-only
		err = folder.Sync()
	}
	if err != nil && !errors.Is(err, syscall.EINVAL) {
		return fmt.Errorf("%s was written, but its folder could not be synced: %w", file, err)
	}
	return nil
}

// inheritOwnerAndMode gives f the owner, the group and the read permissions of the file that it
// will replace. The owner can always read and write f. If mode is SecretMode, other users lose read
// access even if they had it.
func inheritOwnerAndMode(f *os.File, old os.FileInfo, mode fs.FileMode) error {
	if err := InheritOwner(f, old); err != nil {
		return err
	}
	maxMode := PublicMode
	if mode == SecretMode {
		maxMode = SettingsMode
	}
	return f.Chmod(old.Mode().Perm()&maxMode | SecretMode)
}

// InheritOwner gives f the owner and the group of another file.
func InheritOwner(f *os.File, old os.FileInfo) error {
	if owner, ok := old.Sys().(*syscall.Stat_t); ok {
		return f.Chown(int(owner.Uid), int(owner.Gid))
	}
	return nil
}

// inheritACL gives f the POSIX access control list of the file named old, if that file has one.
func inheritACL(f *os.File, old string) error {
	const attribute, maxAttributeBytes = "system.posix_acl_access", 64 << 10
	acl := make([]byte, maxAttributeBytes)
	if n, err := unix.Getxattr(old, attribute, acl); err == nil {
		return unix.Fsetxattr(int(f.Fd()), attribute, acl[:n], 0)
	}
	return nil
}
