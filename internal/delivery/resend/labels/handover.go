package labels

import (
	"context"
	"fmt"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/util/taskgroup"
)

// A DICOM instance is lost if it was deleted from Orthanc before the archive confirmed it. There is
// then nothing to put a label on, so only this Orthanc's private journal records the loss. An
// Orthanc that stops may never return, so it offers its lost groups to the others; see orthanc.Offers.
// Orthanc's key-value stores would be cleaner, but Debian's PostgreSQL plugin does not support them.
const (
	offerMetadata    = "7947"
	offerLabelPrefix = "unsent-losses-"
	// offerTimeout is how long a stop waits for another Orthanc to take the offer.
	offerTimeout      = sharedRefreshInterval + time.Second
	offerPollInterval = 100 * time.Millisecond
)

// offers is the place in the database where lost groups pass from an Orthanc that stops to one that keeps running.
func (l *Sync) offers() orthanc.Offers[[]backlog.OfferedGroup] {
	metadata := orthanc.StudyMetadata[[]backlog.OfferedGroup]{Client: l.rt.Client, ID: offerMetadata}
	return orthanc.Offers[[]backlog.OfferedGroup]{Metadata: metadata, LabelPrefix: offerLabelPrefix}
}

// HandOverLosses offers the lost groups at a stop, and forgets them if another Orthanc takes them. Otherwise
// they stay both in the offer and in the journal.
func (l *Sync) HandOverLosses(ctx context.Context) error {
	offered := l.rt.WithLockValue(l.backlog.OfferLosses)
	if len(offered) == 0 {
		return nil
	}
	carrier, err := l.offers().Publish(l.rt.Process, offered)
	if err != nil {
		return fmt.Errorf("cannot give another Orthanc the list of studies that can no longer be resent: %w", err)
	}
	if l.awaitTakenOffer(ctx, carrier, offerLabelPrefix+l.rt.Process) {
		l.rt.WithLock(func() { l.backlog.ForgetOffered(offered) })
		l.rt.Log.Info("another Orthanc now lists the studies that can no longer be resent", "studies", len(offered))
	}
	return nil
}

// awaitTakenOffer reports whether the label has disappeared from a carrier that still exists.
func (l *Sync) awaitTakenOffer(ctx context.Context, carrier, label string) bool {
	ctx, cancel := context.WithTimeout(ctx, offerTimeout)
	defer cancel()
	for taskgroup.Sleep(ctx, offerPollInterval) {
		var labels []string
		if err := l.rt.Client.Get(orthanc.StudyURI(carrier)+"/labels", &labels); err != nil {
			return false
		}
		if !slices.Contains(labels, label) {
			return true
		}
	}
	return false
}

// takeOffers takes over the lost groups that the labels in the database announce.
func (l *Sync) takeOffers(labels []string) error {
	if l.rt.WithLockValue(l.rt.IsStoppingLocked) {
		return nil
	}
	return l.offers().Take(labels, l.storeOffer)
}

// storeOffer copies lost groups into the journal. If two Orthancs do so at the same time, both list them.
func (l *Sync) storeOffer(process string, offered []backlog.OfferedGroup) error {
	l.rt.WithLock(func() { l.backlog.TakeOffered(offered, l.rt.HasEnded(process)) })
	return l.rt.FlushJournal()
}
