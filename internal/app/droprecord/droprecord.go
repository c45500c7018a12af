// Package droprecord reads and extends the record of a study's dropped images, which Orthanc keeps in
// the study's metadata. The plugin and the commands share it, so that an image that an operator has
// withheld from a server is not called missing later, or offered for sending.
//
// An entry is never removed, because it only excuses an image that the archive lacks.
package droprecord

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"orthanc-oauth/internal/app/orthanc"
)

// Metadata is Orthanc's number for the record. See orthanc.MayBeUnderName.
const Metadata = "7950"

const (
	// idLength is how much of an image's ID the record keeps. These 64 bits tell the images of one study
	// apart, in less than half the space.
	idLength = 17
	// etagOfMissing matches no stored record. Orthanc ignores If-Match while the metadata is missing, so
	// a write with this ETag succeeds only if no other writer has created the record in the meantime.
	etagOfMissing = `"0-missing"`
	// maxWrites bounds the attempts of one Add. Each conflict means that another writer has succeeded.
	maxWrites = 10
)

// Record has the dropped images of one study. The zero value is an empty record.
type Record struct {
	ids map[string][]string // It has the sorted, shortened IDs of the images by the server's name.
}

// API calls Orthanc's REST API. Do must send IfMatch, return the ETag header unchanged, and wrap
// orthanc.ErrNotFound for the status 404 and orthanc.ErrConflict for 409.
type API interface {
	Do(orthanc.Request) (orthanc.Response, error)
}

// Parse reads the text of the metadata. A missing or damaged record is empty, so it excuses no image.
func Parse(text string) Record {
	var ids map[string][]string
	if json.Unmarshal([]byte(text), &ids) != nil {
		return Record{}
	}
	for _, list := range ids {
		slices.Sort(list)
	}
	return Record{ids}
}

// Read returns the record of a study. It is empty if the study has been deleted.
func Read(api API, study string) (Record, error) {
	stored, err := api.Do(orthanc.Request{Method: http.MethodGet, URI: "/studies/" + study + "/metadata/" + Metadata})
	if err != nil && !errors.Is(err, orthanc.ErrNotFound) {
		return Record{}, fmt.Errorf("read the dropped images of study %s: %w", study, err)
	}
	return Parse(string(stored.Body)), nil
}

// Has reports whether the image with this Orthanc ID was dropped for a server.
func (r Record) Has(server, imageID string) bool {
	_, isFound := slices.BinarySearch(r.ids[server], shorten(imageID))
	return isFound
}

// Add records that images of a study were dropped for a server, and keeps all other entries, including
// those of a concurrent writer. The study and the images are Orthanc's IDs. A deleted study needs no
// record, so it is no error.
//
// Add reads the record back after a write, because If-Match does not stop two transactions that
// overlap in PostgreSQL.
func Add(api API, study, server string, imageIDs []string) error {
	uri := "/studies/" + study + "/metadata/" + Metadata
	for writes := 0; ; writes++ {
		stored, err := api.Do(orthanc.Request{Method: http.MethodGet, URI: uri})
		if errors.Is(err, orthanc.ErrNotFound) {
			stored = orthanc.Response{ETag: etagOfMissing}
		} else if err != nil {
			return fmt.Errorf("read the dropped images of study %s: %w", study, err)
		}
		record := Parse(string(stored.Body))
		if !record.add(server, imageIDs) {
			return nil
		}
		if writes == maxWrites {
			return fmt.Errorf("record the dropped images of study %s: %w", study, orthanc.ErrConflict)
		}
		text, _ := json.Marshal(record.ids) // Strings can always be encoded.
		_, err = api.Do(orthanc.Request{Method: http.MethodPut, URI: uri, IfMatch: stored.ETag, Body: text})
		if errors.Is(err, orthanc.ErrNotFound) {
			return nil
		}
		if err != nil && !errors.Is(err, orthanc.ErrConflict) {
			return fmt.Errorf("record the dropped images of study %s: %w", study, err)
		}
	}
}

// add reports whether any of the images was new to the record.
func (r *Record) add(server string, imageIDs []string) bool {
	var added []string
	for _, id := range imageIDs {
		if !r.Has(server, id) {
			added = append(added, shorten(id))
		}
	}
	if len(added) == 0 {
		return false
	}
	if r.ids == nil {
		r.ids = map[string][]string{}
	}
	ids := slices.Concat(r.ids[server], added)
	slices.Sort(ids)
	r.ids[server] = slices.Compact(ids)
	return true
}

func shorten(imageID string) string { return imageID[:min(len(imageID), idLength)] }
