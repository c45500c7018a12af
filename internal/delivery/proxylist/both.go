package proxylist

import (
	"context"
	"errors"
	"slices"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
)

// With Forward and a DICOMweb plugin before 1.18, the engine lists the studies of Forward, and this list those of other
// jobs. A study can be in both. This file makes the two behave as one list.

// forwards reports whether Forward sends to a destination.
func (l *List) forwards(hash string) bool {
	return !l.Capabilities().RefusesForward() && slices.ContainsFunc(l.cfg.Servers(), func(s resend.Server) bool { return s.Forward && s.Hash() == hash })
}

// isBehindEngine reports whether the engine shows the study of a waiting entry too, with at least as many images. The
// study then appears only once, as the engine's. The engine's upload clears the entry, or leaves the images that only
// the other job had.
func (l *List) isBehindEngine(e resend.Entry, configured destinations) bool {
	return l.cfg.Engine != nil && e.State == resend.StateWaiting && l.cfg.Engine.CountWaiting(configured[e.Server], e.Study) >= max(e.Unnamed, 1)
}

// confirmForwarded removes the images that an upload of the engine has delivered.
func (l *List) confirmForwarded(to archives.Destination, result upload.Result) {
	l.awaitLoading(l.tasks.Context())
	doubtful := l.findDoubtfulDuplicates(to.Hash, result)
	l.mu.Lock()
	defer l.mu.Unlock()
	_, confirmed := l.sortImagesLocked(result, Record{To: to}, doubtful)
	result.Failed = true // The upload repeats no job of this list, so it must not end an incomplete entry.
	l.confirmLocked(to, "", confirmed, result)
}

// withoutForwarded leaves out the waiting studies that Forward is going to send, because a drop has to name those.
func (l *List) withoutForwarded(entries []*entry, selected *resend.Selected) []*entry {
	return slices.DeleteFunc(entries, func(e *entry) bool {
		r := l.Record(e.id)
		if r.Hold != "" || !l.forwards(r.To.Hash) {
			return false
		}
		if l.cfg.Engine.CountWaiting(r.To.Hash, r.shownStudy()) > 0 { // The engine has counted it.
			return true
		}
		isQueued := slices.Contains(l.ServersQueuing(r.shownStudy()), r.To.Server)
		if isQueued {
			selected.LeftQueued++
		}
		return isQueued
	})
}

// withholdFromForward keeps Forward from sending what it has of the dropped studies, whether that is listed, due or still
// arriving. After an error, ServersQueuing or the list shows what is left.
func (l *List) withholdFromForward(ctx context.Context, dropped []removal, selected *resend.Selected) {
	for _, r := range dropped {
		if r.drop.IsGivenUp || !l.forwards(r.To.Hash) {
			continue
		}
		record := droprecord.SkipQueued
		if r.drop.Withholds {
			record = r.drop.Write
		}
		server, study := r.To.Server, r.shownStudy()
		if record(orthanc.NewClient(l.cfg.Orthanc), study, server) != nil {
			continue
		}
		if r.drop.Withholds || l.cfg.Engine.CountWaiting(r.To.Hash, study) > 0 || slices.Contains(l.ServersQueuing(study), server) {
			// The only error is that the study is not listed.
			forwarded, _ := l.cfg.Engine.Drop(ctx, resend.Selection{Server: server, Study: study, State: resend.StateWaiting, IsImplied: true})
			*selected = combine(*selected, forwarded)
		}
	}
}

// combine adds to the result of an action that of the other list. A study that was in both counts once.
func combine(a, b resend.Selected) resend.Selected {
	union := func(x, y []resend.StudyName) []resend.StudyName {
		isInX := map[resend.StudyName]bool{}
		for _, name := range x {
			isInX[name] = true
		}
		return slices.Concat(x, slices.DeleteFunc(slices.Clone(y), func(name resend.StudyName) bool { return isInX[name] }))
	}
	a.Names = union(a.Names, b.Names)
	a.Uploading = union(a.Uploading, b.Uploading)
	a.GivenUp = union(a.GivenUp, b.GivenUp)
	a.Withheld = union(a.Withheld, b.Withheld)
	if len(a.Names) > a.Studies {
		a.Instances += b.Instances
		a.UnknownStudies += b.UnknownStudies
	}
	a.Studies = len(a.Names)
	a.LeftQueued += b.LeftQueued
	return a
}

// isEmptyResult reports whether the engine has had nothing to say about a resend.
func isEmptyResult(s resend.Selected, err error) bool {
	return errors.Is(err, resend.ErrNoMatch) || err == nil && s.Studies+s.Queued+s.LeftHeld == 0 && !s.AwaitsFormerQueue
}
