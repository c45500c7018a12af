package proxylist

import (
	"errors"
	"fmt"
	"slices"

	"orthanc-oauth/internal/app/resend/orthanc"
)

// Location says where Orthanc has the images of a record.
type Location struct {
	Study  string   // It is Orthanc's real id.
	Listed []string // These instances are those of the record.
	Others []string // These are the other instances of the study, if the record is incomplete.
	// Deleted counts the images of the record that Orthanc does not have.
	Deleted int
}

// Locator finds the images of records.
type Locator struct {
	// Get reads a route of Orthanc. For the status 404, its error must wrap orthanc.ErrNotFound.
	Get func(route string, result any) error

	studiesByUID map[Hash][]string // It is nil until a study has to be searched for.
}

// resource is a study or an instance in a response of Orthanc.
type resource struct {
	ID            string
	MainDicomTags struct{ SOPInstanceUID, StudyInstanceUID string }
}

// Locate returns a location without instances if Orthanc does not have the study.
func (l *Locator) Locate(r Record) (Location, error) {
	found := Location{Study: r.Study}
	var instances []resource
	err := l.Get("/studies/"+found.Study+"/instances", &instances)
	if errors.Is(err, orthanc.ErrNotFound) && r.StudyUID != 0 {
		if err := l.readStudies(); err != nil {
			return found, err
		}
		if studies := l.studiesByUID[r.StudyUID]; len(studies) == 1 { // Of several patients, any might be the wrong one.
			found.Study = studies[0]
			err = l.Get("/studies/"+found.Study+"/instances", &instances)
		}
	}
	if err != nil && !errors.Is(err, orthanc.ErrNotFound) {
		return found, err
	}
	present := map[Hash]bool{}
	for _, instance := range instances {
		hash := HashOf(instance.MainDicomTags.SOPInstanceUID)
		if _, isListed := slices.BinarySearch(r.Images, hash); isListed {
			present[hash] = true
			found.Listed = append(found.Listed, instance.ID)
		} else if r.IsIncomplete {
			found.Others = append(found.Others, instance.ID)
		}
	}
	found.Deleted = len(r.Images) - len(present)
	return found, nil
}

// readStudies reads the UIDs of all studies once, because Orthanc cannot search for a hash.
func (l *Locator) readStudies() error {
	const pageSize = 200
	if l.studiesByUID != nil {
		return nil
	}
	studies := map[Hash][]string{}
	for offset := 0; ; {
		var page []resource
		if err := l.Get(fmt.Sprintf("/studies?expand&since=%d&limit=%d", offset, pageSize), &page); err != nil {
			return err
		}
		if len(page) == 0 {
			l.studiesByUID = studies
			return nil
		}
		for _, study := range page {
			hash := HashOf(study.MainDicomTags.StudyInstanceUID)
			studies[hash] = append(studies[hash], study.ID)
		}
		offset += len(page)
	}
}
