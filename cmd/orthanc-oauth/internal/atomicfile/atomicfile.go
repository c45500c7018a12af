package atomicfile

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
)

// These are the modes of the files that commands create. A file with secrets or settings may be
// readable by its owner, and at most by its group, through which a service can read it. Only a file
// without secrets may be readable by all users. On Windows, the first two modes both stand for a
// private access control list.
const (
	SecretMode   fs.FileMode = 0o600
	SettingsMode fs.FileMode = 0o640
	PublicMode   fs.FileMode = 0o644
)

// Write is Stream for a content that is in memory.
func Write(name, content string, mode fs.FileMode, replace bool) error {
	return Stream(name, fromString(content), mode, replace)
}

func fromString(content string) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := io.WriteString(w, content)
		return err
	}
}

// rejectReadOnlyFile fails for a file with the read-only attribute of Windows, which cannot be
// replaced. Other systems replace a file whatever its mode is.
func rejectReadOnlyFile(name string) error {
	if info, err := os.Stat(name); machine.IsWindows && err == nil && info.Mode()&0o200 == 0 {
		return fmt.Errorf("the file is read-only; to allow the change, run: attrib -R %s", terminal.ShellArg(name, "file"))
	}
	return nil
}

// BackUp keeps a file under a second name in the same folder, and returns that name. It never
// overwrites an earlier backup, which may be the only copy of a working secret. The name
// ends in .bak, because Orthanc would read a file that ends in .json.
func BackUp(name string) (backup string, err error) {
	if err := rejectReadOnlyFile(name); err != nil { // A file that cannot be replaced needs no backup.
		return "", err
	}
	for n := 1; backup == "" || machine.FileExists(backup); n++ {
		backup = filepath.Join(filepath.Dir(name), fmt.Sprintf("previous-%d.%s.bak", n, filepath.Base(name)))
	}
	if backUpWithAccess(name, backup) == nil {
		return backup, nil
	}
	content, err := os.ReadFile(name)
	if err != nil {
		return "", err
	}
	return backup, Write(backup, string(content), SecretMode, false)
}
