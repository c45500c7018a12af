package proxylist

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"orthanc-oauth/internal/delivery/resend/journal"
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

// emptyPage is the content of a page without records.
const emptyPage = "{}"

// folderStore keeps each property of the journal in a file of the folder that it names.
type folderStore string

func (s folderStore) file(id int) string {
	return filepath.Join(string(s), fmt.Sprintf("unsent-%d.json", id-journal.FirstProperty))
}

// GlobalProperty implements journal.Store. The journal sees the text "null" as damaged.
func (s folderStore) GlobalProperty(id int) (string, error) {
	text, err := os.ReadFile(s.file(id))
	isMissing := errors.Is(err, fs.ErrNotExist)
	switch {
	case isMissing && id == journal.HeaderOf(id) && !s.hasRecords(id):
		return "", nil
	case isMissing, err == nil && len(text) == 0: // The journal reads only pages that it has written, and none is empty.
		return "null", nil
	}
	return string(text), err
}

// pages returns the files of the pages that follow a header.
func (s folderStore) pages(header int) (files []string) {
	entries, _ := os.ReadDir(string(s)) // The next read or write reports an unusable folder.
	for _, entry := range entries {
		var number int
		_, err := fmt.Sscanf(entry.Name(), "unsent-%d.json", &number)
		if id := number + journal.FirstProperty; err == nil && id != header && journal.HeaderOf(id) == header && entry.Name() == filepath.Base(s.file(id)) {
			files = append(files, s.file(id))
		}
	}
	return files
}

func (s folderStore) hasRecords(header int) bool {
	return slices.ContainsFunc(s.pages(header), func(file string) bool {
		info, err := os.Stat(file)
		return err == nil && info.Size() > int64(len(emptyPage))
	})
}

// SetGlobalProperty implements journal.Store. It replaces the file in one step, and returns once that is on the disk.
// An emptied page keeps its file until its header is erased, so that a missing file is always a loss.
func (s folderStore) SetGlobalProperty(id int, text string) error {
	if err := os.MkdirAll(string(s), 0o700); err != nil {
		return err
	}
	var err error
	if text != "" || id != journal.HeaderOf(id) {
		err = s.replace(s.file(id), cmp.Or(text, emptyPage))
	} else {
		for _, file := range append([]string{s.file(id)}, s.pages(id)...) {
			if removeErr := os.Remove(file); !errors.Is(removeErr, fs.ErrNotExist) {
				err = errors.Join(err, removeErr)
			}
		}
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
