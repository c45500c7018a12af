package orthanc

import (
	"encoding/json"
	"errors"
	"math"
	"net/http"
)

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

// Job holds the fields of a job that this program reads. Other fields may name patients.
type Job struct {
	ID               string
	Priority         int
	Type             string
	State            JobState
	ErrorCode        int
	CreationTime     string
	CompletionTime   string
	Timestamp        string  // Orthanc has described the job at this time.
	EffectiveRuntime float64 // seconds
	Content          struct {
		Server    string
		Resources struct{ Instances, Studies []string }
	}
}

// UnmarshalJSON accepts the other types of job too, which use the same keys for other things.
func (j *Job) UnmarshalJSON(text []byte) error {
	type fields Job
	err := json.Unmarshal(text, (*fields)(j))
	if _, otherShape := errors.AsType[*json.UnmarshalTypeError](err); otherShape && j.Type != StowJobType {
		return nil
	}
	return err
}

// IsCancelled reports whether the job has ended because it was cancelled.
func (j *Job) IsCancelled() bool {
	return j.State == JobFailed && j.ErrorCode == ErrorCodeCancelled
}

// HasEnded reports whether the job has succeeded, has failed or was cancelled.
func (j *Job) HasEnded() bool { return j.State == JobSucceeded || j.State == JobFailed }

// Job returns nil if Orthanc has forgotten the job.
func (c Client) Job(id string) (*Job, error) {
	var status Job
	err := c.Get(JobURI(id), &status)
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	return &status, err
}

// JobIDs returns the IDs of all jobs that Orthanc remembers.
func (c Client) JobIDs() (ids []string, err error) {
	err = c.Get("/jobs", &ids)
	return ids, err
}

// EachJob visits all jobs that Orthanc remembers.
func (c Client) EachJob(visit func(Job)) error { return c.Get("/jobs?expand", Each(visit)) }

// CancelJob asks Orthanc to cancel a job.
func (c Client) CancelJob(id string) error {
	return c.Call(http.MethodPost, JobURI(id)+"/cancel", struct{}{}, nil)
}

// SubmitStow starts a job that uploads instances, and returns its id. ServerURI is the route of a
// server of the DICOMweb plugin.
func (c Client) SubmitStow(serverURI string, instances []string, priority int, headers map[string]string) (id string, err error) {
	var submitted struct{ ID string }
	body := map[string]any{"Resources": instances, "Synchronous": false, "Priority": priority}
	if headers != nil {
		body["HttpHeaders"] = headers
	}
	if err := c.exchange(Request{Method: http.MethodPost, URI: serverURI + "/stow", OfPlugin: true}, body, &submitted); err != nil {
		return "", err
	}
	if submitted.ID == "" {
		return "", errors.New("the DICOMweb plugin returned no job")
	}
	return submitted.ID, nil
}

// HasSteppedSince reports whether a running job has taken a step since an earlier reading. A STOW job
// takes one twice a second until Orthanc begins to cancel or pause it, which is the only sign of
// that while its upload lasts. Between two steps, EffectiveRuntime stands still in Orthanc 1.10 and
// grows with the clock in 1.12.7.
func (j *Job) HasSteppedSince(earlier *Job) bool {
	const precision = 0.003 // Orthanc cuts the runtime to milliseconds.
	ran := j.EffectiveRuntime - earlier.EffectiveRuntime
	elapsed := ParseTime(j.Timestamp).Sub(ParseTime(earlier.Timestamp)).Seconds()
	return ran != 0 && math.Abs(ran-elapsed) > precision
}
