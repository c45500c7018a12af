package stow

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// Copies returns how often the archive has stored a SOP Instance UID.
func (a *Archive) Copies(uid string) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.copies[uid]
}

// Has reports whether the archive has stored a SOP Instance UID.
func (a *Archive) Has(uid string) bool { return a.Copies(uid) > 0 }

// CheckHas returns an error that names some of the images that the archive lacks.
func (a *Archive) CheckHas(uids []string) error {
	missing := slices.DeleteFunc(slices.Clone(uids), a.Has)
	if len(missing) > 0 {
		return fmt.Errorf("%d of %d images are missing, among them %q", len(missing), len(uids), missing[:min(len(missing), 20)])
	}
	return nil
}

// CountStored returns the number of different images that the archive has.
func (a *Archive) CountStored() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.copies)
}

// CountDuplicates returns how often the archive has stored an image that it already had.
func (a *Archive) CountDuplicates() (duplicates int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, copies := range a.copies {
		duplicates += copies - 1
	}
	return duplicates
}

// CountReceived returns the number of images in all uploads, whether they were stored or not.
func (a *Archive) CountReceived() (images int) {
	for _, size := range a.UploadSizes() {
		images += size
	}
	return images
}

// UploadSizes returns how many images the archive has read of each upload.
func (a *Archive) UploadSizes() []int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.uploadSizes)
}

// LastUploads returns when the last upload of each SOP Instance UID began.
func (a *Archive) LastUploads() map[string]time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return maps.Clone(a.lastUploadAt)
}

// LastStoredAt returns when the archive last stored a new image.
func (a *Archive) LastStoredAt() time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.lastStoredAt
}
