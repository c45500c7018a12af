package resend

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"orthanc-oauth/internal/app/resend/orthanc"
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

// lossHandover passes lost groups from an Orthanc that stops to one that keeps running.
type lossHandover struct {
	*state
	offers orthanc.Offers[[]offeredGroup]
}

func newLossHandover(s *state) *lossHandover {
	metadata := orthanc.StudyMetadata[[]offeredGroup]{Client: s.client, ID: offerMetadata}
	return &lossHandover{state: s, offers: orthanc.Offers[[]offeredGroup]{Metadata: metadata, LabelPrefix: offerLabelPrefix}}
}

// offeredGroup describes one lost group.
type offeredGroup struct {
	storedGroup
	Study     string   `json:"study,omitempty"`
	Instances []string `json:"instances,omitempty"`
}

// handOverLosses offers the lost groups, and forgets them if another Orthanc takes them. Otherwise
// they stay both in the offer and in the journal.
func (h *lossHandover) handOverLosses(ctx context.Context) error {
	offered := h.describeLostGroups()
	if len(offered) == 0 {
		return nil
	}
	carrier, err := h.offers.Publish(h.process, offered)
	if err != nil {
		return fmt.Errorf("cannot give another Orthanc the list of studies that can no longer be resent: %w", err)
	}
	if h.awaitTakenOffer(ctx, carrier, offerLabelPrefix+h.process) {
		h.forgetOffered(offered)
		h.log.Info("another Orthanc now lists the studies that can no longer be resent", "studies", len(offered))
	}
	return nil
}

func (h *lossHandover) describeLostGroups() (offered []offeredGroup) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, g := range h.backlog.groups {
		if g.hold == holdLost {
			offered = append(offered, offeredGroup{g.stored(), g.study, slices.Collect(maps.Keys(g.items))})
		}
	}
	return offered
}

// awaitTakenOffer reports whether the label has disappeared from a carrier that still exists.
func (h *lossHandover) awaitTakenOffer(ctx context.Context, carrier, label string) bool {
	ctx, cancel := context.WithTimeout(ctx, offerTimeout)
	defer cancel()
	for taskgroup.Sleep(ctx, offerPollInterval) {
		var labels []string
		if err := h.client.Get("/studies/"+carrier+"/labels", &labels); err != nil {
			return false
		}
		if !slices.Contains(labels, label) {
			return true
		}
	}
	return false
}

func (h *lossHandover) forgetOffered(offered []offeredGroup) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, o := range offered {
		g := h.backlog.ensureGroup(o.To, holdLost, o.Study)
		g.UnknownJobs = max(0, g.UnknownJobs-o.UnknownJobs)
		for _, id := range o.Instances {
			if it := g.items[id]; it != nil {
				h.backlog.forget(it)
			}
		}
		h.backlog.removeIfEmpty(g)
	}
}

// takeOffers takes over the lost groups that the labels in the database announce.
func (h *lossHandover) takeOffers(labels []string) error {
	var stopping bool
	if h.withLock(func() { stopping = h.stopping }); stopping {
		return nil
	}
	return h.offers.Take(labels, h.storeOffer)
}

// storeOffer copies lost groups into the journal. If two Orthancs do so at the same time, both list them.
func (h *lossHandover) storeOffer(process string, offered []offeredGroup) error {
	h.withLock(func() {
		for _, o := range offered {
			g := h.backlog.ensureGroup(o.To, holdLost, o.Study)
			if !h.endedProcesses[process] { // Otherwise its journal had the same jobs.
				o.UnknownJobs += g.UnknownJobs
			}
			o.UnknownJobs = max(o.UnknownJobs, g.UnknownJobs)
			g.setDetails(o.storedGroup)
			h.backlog.saveGroup(g)
			for _, id := range o.Instances {
				h.backlog.add(g, id, itemDetails{})
			}
			h.backlog.removeIfEmpty(g)
		}
	})
	return h.flushJournal()
}
