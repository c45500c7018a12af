package resend

import (
	"context"
	"slices"
	"sync"

	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/jobs"
	"orthanc-oauth/internal/util/seqs"
)

// A drop cannot stop an upload that has begun. This file finds those uploads, so that the operator is told.

// uploadSearch collects what is known about the uploads of the studies that a drop takes.
type uploadSearch struct {
	sender    *sender
	uploading map[studyKey]bool
	names     map[studyKey]StudyName
	// readMarks has the first maxNamedStudies studies, because each costs calls to Orthanc. A value is nil
	// if its study has no order.
	readMarks map[studyKey]func() Mark
}

func newUploadSearch(sender *sender) *uploadSearch {
	return &uploadSearch{sender: sender, uploading: map[studyKey]bool{}, names: map[studyKey]StudyName{}, readMarks: map[studyKey]func() Mark{}}
}

// addLocked looks at this Orthanc's jobs. It must be called before the group and its orders are removed.
func (u *uploadSearch) addLocked(g *backlog.Group) {
	u.addStudyLocked(g.StudyKey(), StudyName{g.To().Server, g.Key().Study}, u.sender.isUploadingLocked(g))
}

func (u *uploadSearch) addStudyLocked(key studyKey, name StudyName, isUploading bool) {
	u.names[key] = name
	if isUploading {
		u.uploading[key] = true
		if requests := &u.sender.requests; requests.ledger.Awaits(key) {
			requests.failure = errorDroppedUpload // Its images count as failed, which must not pass for withheld.
		}
	}
	if _, isKnown := u.readMarks[key]; isKnown || len(u.readMarks) == maxNamedStudies || !u.sender.rt.CapabilitiesLocked().UsesLeases() {
		return
	}
	u.readMarks[key] = nil
	if open := u.sender.orders.ToSend(key); len(open) > 0 {
		u.readMarks[key] = open[0].Request().ReadMark
	}
}

// findSentElsewhere returns the studies that this Orthanc is not uploading, but for which another one has a job.
func (u *uploadSearch) findSentElsewhere() []StudyName {
	var elsewhere sync.Map // The search can outlast its timeout.
	u.sender.rt.RunFor(refreshTimeout, "look for uploads", func(ctx context.Context) {
		for key, readMark := range u.readMarks {
			if ctx.Err() == nil && !u.uploading[key] && u.isSentElsewhere(key, readMark) {
				elsewhere.Store(key, true)
			}
		}
	})
	return u.namesOf(func(key studyKey) bool {
		_, isFound := elsewhere.Load(key)
		return isFound
	})
}

func (u *uploadSearch) namesOf(isWanted func(studyKey) bool) (names []StudyName) {
	for key, name := range u.names {
		if isWanted(key) {
			names = append(names, name)
		}
	}
	return names
}

func (u *uploadSearch) isSentElsewhere(key studyKey, readMark func() Mark) bool {
	if readMark != nil && readMark().IsSending {
		return true
	}
	return u.sender.leases.IsSentByOther(key)
}

// isUploadingLocked reports whether the engine is uploading any images of a group's study, or a user's job
// with some of the group's images is running.
func (s *sender) isUploadingLocked(g *backlog.Group) bool {
	if s.isUploadingStudyLocked(g.StudyKey()) {
		return true
	}
	isRunningForUser := func(j *jobs.Job) bool { return !j.IsOwn() && j.HasStarted() && j.End() == jobs.NotEnded }
	return slices.ContainsFunc(g.Instances(""), func(id string) bool {
		return slices.ContainsFunc(s.jobs.SendingLocked(g.Key().Hash, id), isRunningForUser)
	})
}

// isUploadingStudyLocked considers only the engine's own jobs.
func (s *sender) isUploadingStudyLocked(key studyKey) bool {
	return seqs.Any(s.allSubmissionsLocked(), func(own *jobs.Submission) bool {
		return own.IsOf(key) && own.Uploads() != nil && own.Uploads().IsActive()
	})
}
