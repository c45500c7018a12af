package resend

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"
)

// Orthanc is the part of Orthanc that an Engine uses. Its methods block and cannot be cancelled.
type Orthanc interface {
	// Do calls Orthanc's REST API. Any status other than 2xx is an error.
	Do(Request) (Response, error)
	// GlobalProperty returns a text from Orthanc's database, or "" if it has never been set.
	GlobalProperty(id int) (string, error)
	SetGlobalProperty(id int, text string) error
}

// Request is a call of Orthanc's REST API.
type Request struct {
	Method  string
	URI     string // Orthanc does not unescape it.
	IfMatch string // The header is omitted if this is empty.
	Body    []byte
}

// Response is the result of a successful Request.
type Response struct {
	ETag string
	Body []byte
}

// Orthanc.Do wraps these errors.
var (
	ErrNotFound = errors.New("unknown resource")
	ErrConflict = errors.New("the resource was changed concurrently")
)

// timeLayout is Orthanc's format for times, which are in UTC and may have a fraction of a second.
const timeLayout = "20060102T150405"

// parseTime returns the zero time if the text is empty or invalid.
func parseTime(text string) time.Time {
	parsed, _ := time.Parse(timeLayout, text)
	return parsed
}

func encodeJSON(value any) []byte {
	text, _ := json.Marshal(value) // The values of this package consist of strings, numbers and times.
	return text
}

// client wraps the REST routes that the engine needs.
type client struct{ Orthanc }

// call sends and receives JSON. Both body and result may be nil.
func (c client) call(method, uri string, body, result any) error {
	request := Request{Method: method, URI: uri}
	if body != nil {
		request.Body = encodeJSON(body)
	}
	response, err := c.Do(request)
	if err == nil && result != nil {
		err = json.Unmarshal(response.Body, result)
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", method, uri, err)
	}
	return nil
}

func (c client) get(uri string, result any) error { return c.call(http.MethodGet, uri, nil, result) }

// StowJobType is the type of the jobs in which the DICOMweb plugin uploads instances.
const StowJobType = "DicomWebStowClient"

// ErrorCodeCancelled is the ErrorCode of a job that was cancelled.
const ErrorCodeCancelled = 37

// JobState is the state of one of Orthanc's jobs.
type JobState string

// The states of a job. Orthanc reports a new job as JobPending.
const (
	JobPending   JobState = "Pending"
	JobRunning   JobState = "Running"
	JobPaused    JobState = "Paused"
	JobSucceeded JobState = "Success"
	JobFailed    JobState = "Failure"
)

// jobStatus holds the fields of a job that the engine reads. Other fields may name patients.
type jobStatus struct {
	Type           string
	State          JobState
	ErrorCode      int
	CreationTime   string
	CompletionTime string
	Content        struct {
		Server    string
		Resources struct{ Instances, Studies []string }
	}
}

func (s *jobStatus) isCancelled() bool {
	return s.State == JobFailed && s.ErrorCode == ErrorCodeCancelled
}

func (s *jobStatus) hasEnded() bool { return s.State == JobSucceeded || s.State == JobFailed }

// job returns nil if Orthanc has forgotten the job.
func (c client) job(id string) (*jobStatus, error) {
	var status jobStatus
	err := c.get("/jobs/"+id, &status)
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	if _, otherShape := errors.AsType[*json.UnmarshalTypeError](err); otherShape && status.Type != StowJobType {
		err = nil // Other types of job use the same keys for other things.
	}
	return &status, err
}

func (c client) cancelJob(id string) error {
	return c.call(http.MethodPost, "/jobs/"+id+"/cancel", struct{}{}, nil)
}

// instanceInfo describes an instance that Orthanc stores.
type instanceInfo struct {
	FileUUID      string `json:"FileUuid"` // It changes when the instance is overwritten.
	ParentSeries  string
	Labels        []string
	MainDicomTags struct{ SOPInstanceUID string }

	study string // Only locateInstances sets it.
}

// instance returns nil if Orthanc does not have the instance.
func (c client) instance(id string) (*instanceInfo, error) {
	var info instanceInfo
	err := c.get("/instances/"+id, &info)
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	return &info, err
}

// locateInstances looks up instances and their studies. Deleted instances are not in the result.
func (c client) locateInstances(ids []string) (map[string]*instanceInfo, error) {
	found := make(map[string]*instanceInfo, len(ids))
	studyOfSeries := map[string]string{}
	for _, id := range ids {
		info, err := c.instance(id)
		if err != nil {
			return nil, err
		}
		if info == nil {
			continue
		}
		if studyOfSeries[info.ParentSeries] == "" {
			var series struct{ ParentStudy string }
			if err := c.get("/series/"+info.ParentSeries, &series); errors.Is(err, ErrNotFound) {
				continue
			} else if err != nil {
				return nil, err
			}
			studyOfSeries[info.ParentSeries] = series.ParentStudy
		}
		info.study = studyOfSeries[info.ParentSeries]
		found[id] = info
	}
	return found, nil
}

// firstExistingInstance returns the first of the instances that Orthanc still has, or a zero value.
func (c client) firstExistingInstance(ids []string) (instanceInfo, error) {
	for _, id := range ids {
		info, err := c.instance(id)
		if err != nil {
			return instanceInfo{}, err
		}
		if info != nil {
			return *info, nil
		}
	}
	return instanceInfo{}, nil
}

// findPageSize is the number of instances that one search asks for.
const findPageSize = 10000

// labelledInstances returns the instances that carry a label. It pages until a page is empty,
// because Orthanc's LimitFindInstances can shorten any page.
func (c client) labelledInstances(label string) ([]string, error) {
	var all []string
	for {
		query := map[string]any{
			"Level": "Instance", "Query": struct{}{}, "Labels": []string{label}, "Since": len(all), "Limit": findPageSize,
		}
		var page []string
		if err := c.call(http.MethodPost, "/tools/find", query, &page); err != nil || len(page) == 0 {
			return all, err
		}
		all = append(all, page...)
	}
}
