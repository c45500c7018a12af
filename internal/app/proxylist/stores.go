package proxylist

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"orthanc-oauth/internal/app/resend/journal"
)

// propertyOffset keeps the list's properties apart from those of the engine. A release without this list would
// erase records that it finds in the engine's journal and does not know.
const propertyOffset = 4_000_000

// propertyStore keeps the journal in Orthanc's database.
type propertyStore struct{ journal.Store }

// GlobalProperty implements journal.Store.
func (s propertyStore) GlobalProperty(id int) (string, error) {
	return s.Store.GlobalProperty(id + propertyOffset)
}

// SetGlobalProperty implements journal.Store.
func (s propertyStore) SetGlobalProperty(id int, text string) error {
	return s.Store.SetGlobalProperty(id+propertyOffset, text)
}

// folderStore keeps each property of the journal in a file of the folder that it names.
type folderStore string

func (s folderStore) file(id int) string {
	return filepath.Join(string(s), fmt.Sprintf("unsent-%d.json", id-journal.FirstProperty))
}

// GlobalProperty implements journal.Store.
func (s folderStore) GlobalProperty(id int) (string, error) {
	text, err := os.ReadFile(s.file(id))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", nil
	case err == nil && len(text) == 0: // No file is written empty, so the journal must see this one as damaged.
		return "null", nil
	}
	return string(text), err
}

// SetGlobalProperty implements journal.Store. It replaces the file in one step, and returns once that is on the disk.
func (s folderStore) SetGlobalProperty(id int, text string) error {
	if err := os.MkdirAll(string(s), 0o700); err != nil {
		return err
	}
	var err error
	if text != "" {
		err = s.replace(s.file(id), text)
	} else if err = os.Remove(s.file(id)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || runtime.GOOS == "windows" { // Windows cannot sync a folder.
		return err
	}
	folder, err := os.Open(string(s))
	if err != nil {
		return err
	}
	return errors.Join(folder.Sync(), folder.Close())
}

// replace always uses the same temporary file, so that crashes leave no more than one. Only one process uses the folder.
func (s folderStore) replace(name, text string) error {
	file, err := os.OpenFile(name+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600) //nolint:gosec // The operator chooses the folder.
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), name)
}
