// Package droprecord reads and extends the record of a study's dropped images, which Orthanc keeps in
// the study's metadata. The plugin and the commands share it, so that an image that an operator has
// withheld from a server is not called missing later, or offered for sending.
//
// A dropped image withholds its whole study from send, unless it was only given up, because the archive had rejected it.
// A later drop that withholds the study turns its given-up images into withheld ones. The record also keeps forward.lua
// from sending its images, and Forward from sending those of [WithholdStudy]. An image never leaves it.
package droprecord

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"orthanc-oauth/internal/app/orthanc"
)

// Metadata is Orthanc's number for the record. See orthanc.MayBeUnderName.
const Metadata = "7950"

const (
	// idLength is how much of an image's ID the record keeps. These 64 bits tell the images of one study
	// apart, in less than half the space.
	idLength = 17
	// givenUpSuffix follows a server's name in the key of its second list, which repeats the images that were only given
	// up. No server's name has a slash. Version 1.11.0 keeps this list, and takes all dropped images for withheld.
	givenUpSuffix = "/given_up"
	// givenUpAtSuffix is the same for a third list. Each element has a given-up image, a space, and the study's LastUpdate
	// at the drop. An image that Orthanc has received after its latest time is a corrected copy.
	givenUpAtSuffix = "/given_up_at"
	// maxWrites bounds the attempts of one change. Each conflict means that another writer has succeeded.
	maxWrites = 10
)

// Record has the dropped images of one study. The zero value is an empty record.
type Record struct {
	ids map[string][]string // It has the sorted, shortened IDs of the images by the server's name.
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
func Read(client orthanc.Client, study string) (Record, error) {
	stored, err := client.ReadMetadata(study, Metadata)
	if err != nil {
		return Record{}, fmt.Errorf("read the dropped images of study %s: %w", study, err)
	}
	return Parse(string(stored.Body)), nil
}

// Has reports whether the image with this Orthanc ID was dropped for a server, whether withheld or given up.
func (r Record) Has(server, imageID string) bool {
	_, isFound := slices.BinarySearch(r.ids[server], shorten(imageID))
	return isFound
}

// IsGivenUp reports whether an image was dropped for a server without withholding its study.
func (r Record) IsGivenUp(server, imageID string) bool { return r.Has(server+givenUpSuffix, imageID) }

// GivenUpAt returns the study's LastUpdate when an image was last given up, or "" if it has never been.
func (r Record) GivenUpAt(server, imageID string) (at string) {
	for _, element := range r.ids[server+givenUpAtSuffix] { // They are sorted.
		if text, isOfImage := strings.CutPrefix(element, shorten(imageID)+" "); isOfImage {
			at = text
		}
	}
	return at
}

// ServersWithGivenUp returns the sorted names of the servers for which images were given up.
func (r Record) ServersWithGivenUp() (servers []string) {
	for _, key := range slices.Sorted(maps.Keys(r.ids)) {
		if server, isSecondList := strings.CutSuffix(key, givenUpSuffix); isSecondList {
			servers = append(servers, server)
		}
	}
	return servers
}

// Add records that images of a study were withheld from a server. So are those that had been given up. The study and
// the images are Orthanc's IDs.
func Add(client orthanc.Client, study, server string, imageIDs []string) error {
	return update(client, study, func(r *Record) bool {
		_, hadGivenUp := r.ids[server+givenUpSuffix]
		delete(r.ids, server+givenUpSuffix)
		delete(r.ids, server+givenUpAtSuffix)
		return len(r.add(server, imageIDs)) > 0 || hadGivenUp
	})
}

// GiveUp is like Add, but leaves the study's other images free to be sent. An image that is withheld stays so.
func GiveUp(client orthanc.Client, study, server string, imageIDs []string) error {
	lastUpdate, err := client.ReadMetadata(study, "LastUpdate")
	if err != nil {
		return fmt.Errorf("read the last update of study %s: %w", study, err)
	}
	return update(client, study, func(r *Record) bool {
		r.add(server+givenUpSuffix, r.add(server, imageIDs))
		var times []string
		for _, id := range imageIDs {
			if r.IsGivenUp(server, id) {
				times = append(times, shorten(id)+" "+string(lastUpdate.Body))
			}
		}
		return r.insert(server+givenUpAtSuffix, times)
	})
}

// CountOthers counts the images of a study that were not dropped for a server. It returns 0 for a withheld study.
func CountOthers(client orthanc.Client, study, server string) (int, error) {
	record, err := Read(client, study)
	if err != nil || len(record.ids[server]) > len(record.ids[server+givenUpSuffix]) {
		return 0, err
	}
	images, err := client.ImagesOfStudy(study)
	return len(slices.DeleteFunc(images, func(id string) bool { return record.Has(server, id) })), err
}

// update applies a change until that finds nothing left to do, and so keeps the entries of a concurrent writer. A deleted
// study needs no record, so it is no error.
//
// It reads the record back after a write, because If-Match does not stop two transactions that overlap in PostgreSQL.
func update(client orthanc.Client, study string, change func(*Record) (hasChanged bool)) error {
	for writes := 0; ; writes++ {
		stored, err := client.ReadMetadata(study, Metadata)
		if err != nil {
			return fmt.Errorf("read the dropped images of study %s: %w", study, err)
		}
		record := Parse(string(stored.Body))
		if !change(&record) {
			return nil
		}
		if writes == maxWrites {
			return fmt.Errorf("record the dropped images of study %s: %w", study, orthanc.ErrConflict)
		}
		err = client.WriteMetadata(study, Metadata, stored.ETag, record.ids)
		if errors.Is(err, orthanc.ErrNotFound) {
			return nil
		}
		if err != nil && !errors.Is(err, orthanc.ErrConflict) {
			return fmt.Errorf("record the dropped images of study %s: %w", study, err)
		}
	}
}

// add returns the images that were new to a list.
func (r *Record) add(key string, imageIDs []string) (added []string) {
	for _, id := range imageIDs {
		if !r.Has(key, id) {
			added = append(added, shorten(id))
		}
	}
	r.insert(key, added)
	return added
}

// insert reports whether a list has grown.
func (r *Record) insert(key string, elements []string) bool {
	if len(elements) == 0 {
		return false
	}
	if r.ids == nil {
		r.ids = map[string][]string{}
	}
	before := len(r.ids[key])
	list := slices.Concat(r.ids[key], elements)
	slices.Sort(list)
	r.ids[key] = slices.Compact(list)
	return len(r.ids[key]) > before
}

func shorten(imageID string) string { return imageID[:min(len(imageID), idLength)] }
