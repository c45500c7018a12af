package diagnosis

import (
	"time"

	"orthanc-oauth/internal/delivery/forward"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// ForwardStatus describes forwarding to a server that has the setting Forward.
type ForwardStatus struct {
	Working         bool  `json:"working"`                    // new images are being queued
	Instances       int   `json:"queued_instances"`           // images that have yet to be sent or confirmed
	More            bool  `json:"more,omitempty"`             // there may be further images, which have not been counted yet
	OldestSeconds   int64 `json:"oldest_seconds"`             // since the oldest queued image arrived; 0 if there is none
	OverdueSeconds  int64 `json:"overdue_seconds"`            // since the first queued image should have been sent
	ArrivingStudies int   `json:"arriving_studies,omitempty"` // studies with queued images that are not due yet

	ArrivingInstances int `json:"arriving_instances,omitempty"` // the images of ArrivingStudies that are not due yet
	DeletedInstances  int `json:"deleted_instances"`            // new images since the start that were deleted before they were due

	Text    string `json:"text"`              // the fields above as a sentence
	Problem string `json:"problem,omitempty"` // why forwarding needs an operator; the status is then degraded
	hint.Remedy

	limitation   hint.Warning // the problem, unless that is only a delay
	hasForwarded bool
}

// StatusOfForwarding converts the times of a queue into ages, and describes it.
func StatusOfForwarding(s forward.Status) *ForwardStatus {
	status := &ForwardStatus{
		Working:           s.IsWorking,
		Instances:         s.Images,
		More:              s.HasMore,
		OldestSeconds:     ageInSeconds(s.OldestAt),
		OverdueSeconds:    ageInSeconds(s.DueAt),
		ArrivingStudies:   s.ArrivingStudies,
		ArrivingInstances: s.ArrivingImages,
		DeletedInstances:  s.DeletedImages,
		limitation:        s.Problem,
		hasForwarded:      s.HasForwarded,
		Problem:           s.Problem.Text,
		Remedy:            s.Problem.Remedy,
	}
	status.Text = status.describe()
	if status.Working && status.isOverdue() {
		status.Problem = "forwarding is overdue by " + wording.Seconds(status.OverdueSeconds)
		status.Remedy = hint.Do("run {command} to see why", hint.Command{"status"}) // Assess replaces this if it knows the cause.
	}
	return status
}

func (s *ForwardStatus) isOverdue() bool { return s.OverdueSeconds > int64(OverdueAfter/time.Second) }

func (s *ForwardStatus) describe() string {
	queued := wording.Count(s.Instances, "image is", "images are") + " queued (oldest: " + wording.Seconds(s.OldestSeconds) + ")"
	if s.More {
		queued = "at least " + queued
	}
	switch {
	case !s.Working && s.Instances == 0:
		return "Forward is set, but does not work"
	case !s.Working:
		return "Forward is set, but does not work; " + queued
	case s.More && s.Instances == 0:
		return "new images are forwarded; the queue is still being read"
	case s.isOverdue():
		return "forwarding is behind; " + queued
	case s.Instances == 0:
		return "new images are forwarded; none is queued"
	}
	return "new images are forwarded; " + queued
}

// DescribeQueued says how many studies are queued for one server or for all without being listed, or returns
// "" if none is. An action on the list of unsent studies must not seem to cover them.
func (a Assessment) DescribeQueued(server string) string {
	var parts []string
	for _, s := range a.Servers {
		if s.Forward == nil || server != "" && server != s.Name {
			continue
		}
		if studies := s.Forward.ArrivingStudies + a.Backlog.Servers[s.Name].Unlisted.Studies; studies > 0 {
			parts = append(parts, wording.Studies(studies)+" for "+s.Name)
		}
	}
	if len(parts) == 0 {
		return ""
	}
	return "still queued by Forward, and will be sent automatically: " + wording.AbbreviateNames(parts)
}
