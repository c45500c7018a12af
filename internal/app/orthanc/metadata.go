package orthanc

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
)

const (
	// etagOfMissing matches no stored metadata. Orthanc ignores If-Match while the metadata is missing, so
	// a write with this ETag succeeds only if nobody else has created the metadata in the meantime. Without
	// the header, Orthanc would overwrite it.
	etagOfMissing = `"0-missing"`
	// maxConflicts bounds the attempts to change metadata that other Orthancs are changing too.
	maxConflicts = 5
)

// MayBeUnderName reports whether the response of /studies/ID/metadata?expand may have the metadata with this number
// under another key. Orthanc uses the name from its setting UserMetadata if there is one, so the caller must then
// request the number itself. Most studies have no such name, and need no second request.
func MayBeUnderName(expanded map[string]string, number string) bool {
	if _, isFound := expanded[number]; isFound {
		return false
	}
	for key := range expanded {
		switch key {
		case "LastUpdate", "MainDicomTagsSignature", "MainDicomSequences", "AnonymizedFrom", "ModifiedFrom": // These are Orthanc's own.
		default:
			if _, err := strconv.Atoi(key); err != nil {
				return true
			}
		}
	}
	return false
}

// StudyMetadata is one kind of metadata of studies. Its text is a JSON object with values of type T.
type StudyMetadata[T any] struct {
	Client Client
	ID     string // Orthanc's number for the metadata
}

func (m StudyMetadata[T]) uri(study string) string { return "/studies/" + study + "/metadata/" + m.ID }

// Parse treats missing or damaged metadata as empty.
func (StudyMetadata[T]) Parse(text []byte) (values map[string]T) {
	if json.Unmarshal(text, &values) != nil || values == nil {
		return map[string]T{}
	}
	return values
}

// Read returns the metadata of a study. It is empty if the study does not exist.
func (m StudyMetadata[T]) Read(study string) (map[string]T, error) {
	values, _, err := m.read(study)
	return values, err
}

func (m StudyMetadata[T]) read(study string) (values map[string]T, etag string, err error) {
	response, err := m.Client.Do(Request{Method: http.MethodGet, URI: m.uri(study)})
	if errors.Is(err, ErrNotFound) {
		return map[string]T{}, etagOfMissing, nil
	}
	if err != nil {
		return nil, "", fmt.Errorf("cannot read the metadata of study %s: %w", study, err)
	}
	return m.Parse(response.Body), response.ETag, nil
}

// Update reads, changes and writes the metadata of a study, unless change returns false or the study has
// been deleted. It starts again if another Orthanc was faster, and at last returns ErrConflict.
func (m StudyMetadata[T]) Update(study string, change func(map[string]T) bool) error {
	for attempt := 1; ; attempt++ {
		values, etag, err := m.read(study)
		if err != nil || !change(values) {
			return err
		}
		request := Request{Method: http.MethodDelete, URI: m.uri(study), IfMatch: etag}
		if len(values) > 0 {
			request.Method = http.MethodPut
			request.Body, _ = json.Marshal(values) // The values consist of strings, numbers and times.
		}
		_, err = m.Client.Do(request)
		if err == nil || errors.Is(err, ErrNotFound) {
			return nil
		}
		if !errors.Is(err, ErrConflict) || attempt == maxConflicts {
			return fmt.Errorf("cannot write the metadata of study %s: %w", study, err)
		}
	}
}
