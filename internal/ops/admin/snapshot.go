package admin

import (
	"cmp"
	"context"
	"slices"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/ops/diagnosis"
)

// The list can change while an operator reads a question such as "Drop 5 studies?". This file lets the caller limit an
// action to the entries that it has counted. The caller keeps the snapshot, so that a restart or a load balancer cannot
// invalidate it.

// maxSnapshotEntries keeps a request with a snapshot below maxBody.
const maxSnapshotEntries = 5000

// Snapshot describes the entries that a question is about.
type Snapshot struct {
	// ID is the concatenation of the entries' fingerprints.
	ID    []byte `json:"id"`
	Total int    `json:"total"` // It is less than the total of the list if that exceeds maxSnapshotEntries.
	// AlsoUnsent counts the studies that can also be sent to a server that is not selected, by its name.
	AlsoUnsent map[string]int `json:"also_unsent,omitempty"`
	// QueuedFor names the servers for which Forward has queued the selected study without listing it.
	QueuedFor []string `json:"queued_for,omitempty"`
	// LeftOut counts the held studies that the rules keep back. MoreMayBeLeftOut says that not all could be judged.
	LeftOut          int  `json:"left_out,omitempty"`
	MoreMayBeLeftOut bool `json:"more_may_be_left_out,omitempty"`
}

// takeSnapshot describes the oldest of the selected entries, or returns nil if there is none.
func (a *adminHandler) takeSnapshot(selected, all []resend.Entry, study string) *Snapshot {
	if len(selected) == 0 {
		return nil
	}
	selected = selected[:min(len(selected), maxSnapshotEntries)]
	snapshot := &Snapshot{Total: len(selected), AlsoUnsent: map[string]int{}}
	isCounted, studies := map[resend.StudyName]bool{}, map[string]bool{}
	for _, e := range selected {
		fingerprint := e.Fingerprint()
		snapshot.ID = append(snapshot.ID, fingerprint[:]...)
		isCounted[resend.StudyName{Server: e.Server, Study: e.Study}] = true
		studies[e.Study] = true
	}
	for _, e := range all {
		if name := (resend.StudyName{Server: e.Server, Study: e.Study}); studies[e.Study] && canBeSent(e) && !isCounted[name] {
			isCounted[name] = true
			snapshot.AlsoUnsent[e.Server]++
		}
	}
	leftOut, isComplete := a.findLeftOut(selected)
	snapshot.LeftOut = len(leftOut)
	snapshot.MoreMayBeLeftOut = !isComplete
	if study != "" {
		snapshot.QueuedFor = a.cfg.Backlog.ServersQueuing(study)
	}
	return snapshot
}

func canBeSent(e resend.Entry) bool {
	return e.Study != "" && e.Server != "" && e.State != resend.StateLost
}

const fingerprintSize = len(resend.Fingerprint{})

// parseSnapshotID returns nil without an ID. The length of the ID must be a multiple of fingerprintSize.
func parseSnapshotID(id []byte) map[resend.Fingerprint]bool {
	if id == nil {
		return nil
	}
	counted := map[resend.Fingerprint]bool{}
	for fingerprint := range slices.Chunk(id, fingerprintSize) {
		counted[resend.Fingerprint(fingerprint)] = true
	}
	return counted
}

// matchEntries returns the entries that have the server, the study and the state of a selection.
func (a *adminHandler) matchEntries(entries []resend.Entry, s resend.Selection) []resend.Entry {
	server := s.Server
	if a.selectsUnknownServer(server) {
		server = ""
	}
	return slices.DeleteFunc(slices.Clone(entries), func(e resend.Entry) bool {
		isOtherStudy := s.Study != "" && s.Study != cmp.Or(e.Study, resend.Unknown)
		return isOtherStudy || s.Server != "" && server != e.Server || s.State != "" && s.State != e.State
	})
}

// findUncounted returns the entries that match a selection, but are not in its snapshot.
func (a *adminHandler) findUncounted(ctx context.Context, s resend.Selection) []resend.Entry {
	if s.Counted == nil {
		return nil
	}
	return slices.DeleteFunc(a.matchEntries(a.cfg.Backlog.List(ctx), s), func(e resend.Entry) bool { return s.Counted[e.Fingerprint()] })
}

// noteUncounted says what an action has left alone because of its snapshot.
func (r *UnsentResult) noteUncounted(entries []resend.Entry) {
	if len(entries) == 0 {
		return
	}
	unknown := 0
	for _, e := range entries {
		if e.Study == "" {
			unknown++
		}
	}
	r.LeftUncounted = len(entries)
	r.addNote("this did not cover "+diagnosis.DescribeStudies("further ", len(entries), unknown)+" that the question had not counted", "look at the unsent studies again")
}
