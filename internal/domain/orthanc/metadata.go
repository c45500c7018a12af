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

// ReadMetadata returns one piece of a study's metadata, by its name or number. If that or the study is missing, the
// response has no body, and an ETag with which a write only creates the metadata.
func (c Client) ReadMetadata(study, name string) (Response, error) {
	response, err := c.Do(Request{Method: http.MethodGet, URI: metadataURI(study, name)})
	if IsNotFound(err) {
		return Response{ETag: etagOfMissing}, nil
	}
	return response, err
}

// WriteMetadata stores a value as JSON. It fails with ErrConflict if the metadata no longer has this ETag.
func (c Client) WriteMetadata(study, name, etag string, value any) error {
	text, _ := json.Marshal(value) // The values consist of strings, numbers and times.
	_, err := c.Do(Request{Method: http.MethodPut, URI: metadataURI(study, name), IfMatch: etag, Body: text})
	return err
}

func metadataURI(study, name string) string { return StudyURI(study) + "/metadata/" + name }

// StudyMetadata is one kind of metadata of studies. Its text is a JSON object with values of type T.
type StudyMetadata[T any] struct {
	Client Client
	ID     string // Orthanc's number for the metadata
}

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
	response, err := m.Client.ReadMetadata(study, m.ID)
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
		if len(values) > 0 {
			err = m.Client.WriteMetadata(study, m.ID, etag, values)
		} else {
			_, err = m.Client.Do(Request{Method: http.MethodDelete, URI: metadataURI(study, m.ID), IfMatch: etag})
		}
		if err == nil || errors.Is(err, ErrNotFound) {
			return nil
		}
		if !errors.Is(err, ErrConflict) || attempt == maxConflicts {
			return fmt.Errorf("cannot write the metadata of study %s: %w", study, err)
		}
	}
}
