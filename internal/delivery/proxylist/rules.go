package proxylist

import (
	"context"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
)

// AddUnjudged lists a whole study that forward.lua does not send, because its tags cannot be read. It uses the
// engine's list if that is in use.
func (l *List) AddUnjudged(ctx context.Context, to resend.Server, study string, cause cause.Cause) error {
	if l.isInUse() {
		l.awaitLoading(ctx)
		now := time.Now()
		l.mu.Lock()
		defer l.mu.Unlock()
		l.addLocked(Record{
			To: archives.NewDestination(to.Name, to.URL), Study: study, Cause: cause,
			Since: now, FailedAt: now, Uploads: 1, IsIncomplete: true, PartialUploads: untraceable(),
		}, "")
		return nil
	}
	images, err := orthanc.NewClient(l.cfg.Orthanc).LabelsInStudy(study)
	for part := range slices.Chunk(images, resend.MaxOrderSize) {
		order := resend.Order{To: to, Study: study, ListOnly: true, Cause: cause, Done: func() {}}
		for _, image := range part {
			order.Images = append(order.Images, image.ID)
		}
		l.cfg.Engine.Deliver(order)
	}
	return err
}

// IsLeftOut reports whether a study is held because its server's rules leave it out.
func (r *Record) IsLeftOut() bool { return r.Hold != "" && r.Cause.Is(cause.LeftOut) }

// WasDropped reports whether a study is held because it is withheld, or has failed with a dropped image.
func (r *Record) WasDropped() bool { return r.Hold != "" && r.Cause.Is(cause.Dropped) }

// Hold holds an entry whose study the command resend has found to be dropped, or else to be left out. It stores that as
// the engine does.
func (l *List) Hold(id string, wasDropped bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.entries[id]
	if e == nil || e.Study == "" {
		return resend.ErrNoMatch
	}
	l.updateLocked(e, func() {
		e.Cause = backlog.CauseLeftOut
		if wasDropped {
			e.Cause = backlog.CauseDropped
		}
		if e.Hold != resend.HoldOwnHeaders { // That hold also says which uploads can clear the entry.
			e.Hold = resend.HoldCancelled
		}
	})
	return nil
}
