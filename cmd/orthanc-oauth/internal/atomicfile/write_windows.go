package atomicfile

import (
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/windows"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/internal/util/winacl"
)

// CheckFolderWritable returns an error if this process may not create files in folder.
func CheckFolderWritable(folder string) error {
	f, err := os.CreateTemp(folder, ".orthanc-oauth-*")
	if err != nil {
		return errors.Unwrap(err) // The name of the temporary file would only confuse.
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}

// CreatePrivateFolder creates a folder for secrets. A folder that exists must not belong to another
// user. It keeps its permissions, because other programs may use it, unless it is our default folder.
func CreatePrivateFolder(name string) error {
	if strings.EqualFold(name, machine.SidecarFolder()) {
		return winacl.CreatePrivateFolder(name)
	}
	if machine.FileExists(name) {
		descriptor, err := winacl.Read(name)
		if err != nil {
			return err
		}
		return descriptor.RequireTrustedOwner(name)
	}
	if parent := filepath.Dir(name); parent != name && !machine.FileExists(parent) {
		if err := CreatePrivateFolder(parent); err != nil {
			return err
		}
	}
	return winacl.CreatePrivateFolder(name)
}

// backUpWithAccess saves a private copy of a file under a second name. A hard link would keep an old
// secret readable for all users who could read it before, under a name that no check examines.
func backUpWithAccess(name, backup string) error {
	content, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	access, err := accessForReplacing(name, SecretMode)
	if err != nil {
		return err
	}
	return writeNewFile(backup, fromString(string(content)), access)
}

// Stream writes and syncs a file, and removes it again on failure. The file is private
// unless mode is PublicMode. If replace is false, an existing file is an error. If replace is true,
// an existing file is replaced atomically; winacl.ReplacementAccess says who keeps access to it.
func Stream(name string, content func(io.Writer) error, mode fs.FileMode, replace bool) error {
	if !replace {
		access, err := accessForNewFile(mode)
		if err != nil {
			return err
		}
		return writeNewFile(name, content, access)
	}
	access, err := accessForReplacing(name, mode)
	if err != nil {
		return err
	}
	return replaceFile(name, content, access)
}

// Rewrite atomically replaces the content of an existing file. Every account keeps its
// rights to the file. If name is a link, its target is rewritten. A file that belongs to another
// user is an error, because the new version would look as if an administrator had written all of it.
func Rewrite(name, content string) error {
	target := winacl.ResolveLinks(name)
	old, err := winacl.Read(target)
	if err != nil {
		return err
	}
	if err := old.RequireTrustedOwner(target); err != nil {
		return err
	}
	access, err := winacl.SameAccess(old)
	if err != nil {
		return err
	}
	return replaceFile(target, fromString(content), access)
}

// InheritOwner does nothing, because the service's access does not depend on who owns a file.
func InheritOwner(*os.File, os.FileInfo) error { return nil }

func accessForNewFile(mode fs.FileMode) (winacl.Access, error) {
	if mode == PublicMode {
		return winacl.Access{}, nil
	}
	return winacl.PrivateAccess()
}

func accessForReplacing(name string, mode fs.FileMode) (winacl.Access, error) {
	old, err := winacl.Read(winacl.ResolveLinks(name))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return accessForNewFile(mode)
	case err != nil:
		return winacl.Access{}, err
	case mode == PublicMode && old.RequireTrustedOwner(name) == nil:
		return winacl.SameAccess(old)
	}
	return winacl.ReplacementAccess(old)
}

func writeNewFile(name string, content func(io.Writer) error, access winacl.Access) error {
	f, err := winacl.CreateFile(name, access)
	if err != nil {
		return err
	}
	err = content(f)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(name))
	}
	return nil
}

func replaceFile(name string, content func(io.Writer) error, access winacl.Access) error {
	if err := rejectReadOnlyFile(name); err != nil {
		return err
	}
	temporary := filepath.Join(filepath.Dir(name), ".orthanc-oauth-"+rand.Text()[:10])
	if err := writeNewFile(temporary, content, access); err != nil {
		return err
	}
	if err := renameWhenClosed(temporary, name); err != nil {
		return errors.Join(&fs.PathError{Op: "replace", Path: name, Err: err}, os.Remove(temporary))
	}
	return nil
}

// renameTimeout is how long renameWhenClosed waits for another program to close a file.
const renameTimeout = 3 * time.Second

// renameWhenClosed renames a file durably. Windows refuses that while either file is open, and both
// a running sidecar and a virus scanner open them for a moment, so the function tries again.
func renameWhenClosed(from, to string) error {
	fromName, fromErr := windows.UTF16PtrFromString(from)
	toName, toErr := windows.UTF16PtrFromString(to)
	if err := errors.Join(fromErr, toErr); err != nil {
		return err
	}
	for deadline := time.Now().Add(renameTimeout); ; time.Sleep(20 * time.Millisecond) {
		err := windows.MoveFileEx(fromName, toName, windows.MOVEFILE_REPLACE_EXISTING|windows.MOVEFILE_WRITE_THROUGH)
		mayBeOpen := errors.Is(err, windows.ERROR_ACCESS_DENIED) || errors.Is(err, windows.ERROR_SHARING_VIOLATION)
		if !mayBeOpen || time.Now().After(deadline) {
			return err
		}
	}
}
