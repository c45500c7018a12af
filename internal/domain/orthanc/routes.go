package orthanc

import (
	"fmt"
	"net/http"
	"net/url"
	"time"
)

// Resource is Orthanc's description of a study, a series or an instance.
type Resource struct {
	ID, ParentSeries, ParentStudy string
	Instances                     []string
	FileSize                      int64
	MainDicomTags                 struct{ StudyInstanceUID, SeriesInstanceUID, SOPInstanceUID, Modality string }
}

// StudyURI returns the route of a study. Those of its series, instances, labels and metadata are below it.
func StudyURI(id string) string { return "/studies/" + url.PathEscape(id) }

// InstanceURI returns the route of an instance.
func InstanceURI(id string) string { return "/instances/" + url.PathEscape(id) }

// JobURI returns the route of a job.
func JobURI(id string) string { return "/jobs/" + url.PathEscape(id) }

// StudyPageURI returns the route that describes a part of all studies.
func StudyPageURI(offset, limit int) string {
	return fmt.Sprintf("/studies?expand&since=%d&limit=%d", offset, limit)
}

// Now returns the time by Orthanc's clock, which also sets LastUpdate.
func (c Client) Now() (time.Time, error) {
	var text []byte
	err := c.Get("/tools/now", &text)
	now := ParseTime(string(text))
	if err == nil && now.IsZero() {
		err = ErrMalformed
	}
	return now, err
}

// Find sends a query to /tools/find, whose results LimitFindResults and LimitFindInstances can cut silently.
func (c Client) Find(query map[string]any, result any) error {
	return c.Call(http.MethodPost, "/tools/find", query, result)
}

// FindStudies returns the IDs of the studies with a Study Instance UID, one for each patient ID that has used it. A
// limit of 0 is none.
func (c Client) FindStudies(uid string, limit int) (ids []string, err error) {
	query := map[string]any{"Level": "Study", "Query": map[string]string{"StudyInstanceUID": uid}}
	if limit > 0 {
		query["Limit"] = limit
	}
	err = c.Find(query, &ids)
	return ids, err
}

// BulkContent describes many resources with one request.
func (c Client) BulkContent(query map[string]any, result any) error {
	return c.Call(http.MethodPost, "/tools/bulk-content", query, result)
}

// Changes reads a part of Orthanc's log of changes.
func (c Client) Changes(query string, page any) error { return c.Get("/changes?"+query, page) }

// ImagesOfStudy returns the IDs of a study's instances, or none if the study has been deleted.
func (c Client) ImagesOfStudy(study string) (images []string, err error) {
	var all []Resource
	if err := c.Get(StudyURI(study)+"/series", &all); err != nil && !IsNotFound(err) {
		return nil, err
	}
	for _, series := range all {
		images = append(images, series.Instances...)
	}
	return images, nil
}
