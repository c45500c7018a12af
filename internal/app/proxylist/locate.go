package proxylist

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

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
	API orthanc.Caller

	studiesByUID map[Hash][]string // It is nil until a study has to be searched for.
}

// resource is a study or an instance in a response of Orthanc.
type resource struct {
	ID            string
	MainDicomTags struct{ SOPInstanceUID, StudyInstanceUID string }
}

// FindStudy returns Orthanc's id of the study of a record. Orthanc need not have that study.
func (l *Locator) FindStudy(r Record) (string, error) {
	if r.StudyUID == 0 {
		return r.Study, nil
	}
	if err := l.get("/studies/"+r.Study, new(resource)); !errors.Is(err, orthanc.ErrNotFound) {
		return r.Study, err
	}
	err := l.readStudies()
	if studies := l.studiesByUID[r.StudyUID]; len(studies) == 1 { // Of several patients, any might be the wrong one.
		return studies[0], nil
	}
	return r.Study, err
}

// Locate returns a location without instances if Orthanc does not have the study.
func (l *Locator) Locate(r Record) (found Location, err error) {
	if found.Study, err = l.FindStudy(r); err != nil {
		return found, err
	}
	var instances []resource
	if err := l.get("/studies/"+found.Study+"/instances", &instances); err != nil && !errors.Is(err, orthanc.ErrNotFound) {
		return found, err
	}
	present := map[string]bool{}
	for _, instance := range instances {
		if uid := instance.MainDicomTags.SOPInstanceUID; r.Has(uid) {
			present[uid] = true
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
		if err := l.get(fmt.Sprintf("/studies?expand&since=%d&limit=%d", offset, pageSize), &page); err != nil {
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

func (l *Locator) get(route string, result any) error {
	response, err := l.API(orthanc.Request{Method: http.MethodGet, URI: route})
	if err == nil && json.Unmarshal(response.Body, result) != nil { // The decoder's error can quote patient data.
		err = errors.New("the response is not in the expected format")
	}
	if err != nil {
		return fmt.Errorf("read %s from Orthanc: %w", route, err)
	}
	return nil
}
