package send

import (
	"slices"
	"strconv"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/delivery/proxylist"
)

// State is what has become of a selected study.
type State string

// These are the states of a study that is to be sent.
const (
	Left    State = "left" // The study has not been sent completely, or the archive has not been asked for it yet.
	Arrived State = "arrived"
	Failed  State = "failed"
)

// A study in one of these states is not sent.
const (
	Present    State = "present" // The archive had the study from the start.
	Held       State = "held"
	Queued     State = "queued" // See DueStudies.
	Dropped    State = "dropped"
	Arriving   State = "arriving"
	Unchecked  State = "unchecked"
	Deleted    State = "deleted"
	OtherKind  State = "other_kind" // See verify.OtherKind.
	Deselected State = "deselected" // See verify.Deselected.
)

// study is one selected study, with its progress.
type study struct {
	*verify.Finding
	state  State
	cause  string // It says why the study has failed or is unchecked.
	hadJob bool
	// hadFailedJob says that the plugin may resend images of the study at any time.
	hadFailedJob bool
	// isOutdated says that somebody else may have sent images of the study since it was compared.
	isOutdated bool
	// isConfirmed has the images that must not be sent again. It is true if the archive has confirmed the
	// image, and false if the image has failed alone. It is nil until the study's first job.
	isConfirmed map[string]bool

	// These fields apply once all images are sent, while the archive does not list them.
	sentAt   time.Time
	askAt    time.Time
	askPause time.Duration
}

// stateOf returns the state that follows from a finding. It is Left if images can be sent.
func stateOf(f *verify.Finding) State {
	switch {
	case f.State == verify.Unchecked:
		return Unchecked
	case f.State == verify.Unstable:
		return Arriving
	case f.State == verify.Deleted:
		return Deleted
	case f.State == verify.OtherKind:
		return OtherKind
	case f.State == verify.Deselected:
		return Deselected
	case len(f.DroppedImageIDs) > 0:
		return Dropped
	case f.State == verify.Listed:
		return Arrived
	}
	return Left
}

// keyOfUID names a study by the hash of its UID. The proxy's list has that hash if it may have derived another ID than Orthanc.
func keyOfUID(hash uint64) string { return strconv.FormatUint(hash, 10) }

// isIn reports whether a result of Sender.HeldStudies has the study.
func (s *study) isIn(held map[string]bool) bool {
	return held[s.ID] || held[keyOfUID(uint64(proxylist.HashOf(s.StudyUID())))]
}

func (s *study) isStarted() bool { return s.isConfirmed != nil }

// isOpen reports whether the study has not arrived, and has not been left out.
func (s *study) isOpen() bool { return s.state == Left || s.state == Failed }

// needsSending reports whether a missing image has neither been confirmed nor failed alone.
func (s *study) needsSending(image verify.Image) bool {
	_, isFinished := s.isConfirmed[image.ID]
	return !isFinished
}

// remaining returns the number and the weight of the images that still need a job.
func (s *study) remaining() (images int, total int64) {
	if !s.isStarted() {
		return s.MissingImages, weight(s.MissingImages, s.MissingBytes)
	}
	for _, image := range s.Missing {
		if s.needsSending(image) {
			images++
			total += weight(1, image.Size)
		}
	}
	return images, total
}

// awaitsListing reports whether the archive has confirmed an image that it does not list.
func (s *study) awaitsListing() bool {
	return s.isOpen() && slices.ContainsFunc(s.Missing, func(image verify.Image) bool { return s.isConfirmed[image.ID] })
}

// forgetImages frees the memory of a study that needs neither a job nor a query.
func (s *study) forgetImages() {
	s.ForgetImages()
	s.isConfirmed = nil
}

func findingsOf(studies []*study, isWanted func(*study) bool) (findings []*verify.Finding) {
	for _, s := range studies {
		if isWanted(s) {
			findings = append(findings, s.Finding)
		}
	}
	return findings
}
