package forward

import (
	"errors"
	"fmt"
	"slices"

	"orthanc-oauth/internal/domain/orthanc"
)

// An Orthanc that replaces another one on a shared database begins at the end of the log, and cannot read
// the other's positions. So an Orthanc that stops with a queue offers the closed range of changes that it
// has yet to settle. The Orthanc that takes the offer follows that range as it follows the log. The range
// ends at the stop, so it covers no time in which Forward was off. It also misses the images that
// arrive during the stop. The offer is stored on the newest queued study, and is lost if that is deleted.
const (
	handoverMetadata    = "7949"
	handoverLabelPrefix = "forward-queue-"
)

func newHandovers(client orthanc.Client) orthanc.Offers[[]position] {
	metadata := orthanc.StudyMetadata[[]position]{Client: client, ID: handoverMetadata}
	return orthanc.Offers[[]position]{Metadata: metadata, LabelPrefix: handoverLabelPrefix}
}

// offerQueues publishes the ranges of the followers that have work left. This Orthanc keeps its own
// positions, because it may return. The marks then tell it what the others have sent.
func (set *followerSet) offerQueues() error {
	var ranges []position
	var newest *study
	for _, f := range set.all {
		for _, s := range f.queue.studies {
			if newest == nil || compareAge(s, newest) > 0 {
				newest = s
			}
		}
		p := f.position()
		if p.End == nil {
			p.End = new(p.KnownEnd)
			p.IsHandedOver = true
		}
		if hasWork := f.queue.size > 0 || f.log.isBehind; hasWork && p.Seq < *p.End {
			ranges = append(ranges, p)
		}
	}
	if len(ranges) == 0 {
		return nil
	}
	if !set.cfg.Engine.Capabilities().Labels {
		return errors.New("cannot give the other Orthancs the queue, because the database has no labels")
	}
	// The offer is lost with its carrier. A site that purges old or sent studies is least likely to delete
	// the newest one that is queued.
	offers, err := newHandovers(set.client), orthanc.ErrNotFound
	if newest != nil {
		err = offers.PublishOn(newest.id, set.process, ranges)
	}
	if errors.Is(err, orthanc.ErrNotFound) {
		_, err = offers.Publish(set.process, ranges)
	}
	if err != nil && !errors.Is(err, orthanc.ErrNoCarrier) {
		return fmt.Errorf("cannot give the other Orthancs the queue: %w", err)
	}
	return nil
}

// takeOffers follows the ranges that stopped Orthancs have offered.
func (set *followerSet) takeOffers() error {
	labels := set.cfg.Engine.LabelsInUse()
	if !set.isLoaded || slices.Equal(labels, set.handledLabels) { // An Orthanc that cannot forward loads nothing.
		return nil
	}
	err := newHandovers(set.client).Take(labels, func(_ string, ranges []position) error { return set.adopt(ranges) })
	if err != nil {
		return fmt.Errorf("cannot take over the queue of a stopped Orthanc: %w", err)
	}
	set.handledLabels = labels
	return nil
}

// adopt stores positions for the parts of some ranges that no follower is going to read, and follows them.
func (set *followerSet) adopt(ranges []position) error {
	stored, err := readPositions(set.client)
	if err != nil {
		return err
	}
	before := stored.encode()
	followers := slices.Clone(set.all)
	for _, p := range ranges {
		if p.End == nil {
			continue // The offer is damaged, and an open range would forward for ever.
		}
		p.End = new(uncoveredEnd(followers, p))
		if p.Seq < *p.End {
			stored[p.key()] = p
			followers = append(followers, set.newFollower(p))
		}
	}
	if err := stored.write(set.client, before); err != nil {
		return err
	}
	for _, f := range followers[len(set.all):] {
		set.log.Info("taking over the forwarding queue of a stopped Orthanc", "server", f.server.Name)
	}
	set.all = followers
	return nil
}

// uncoveredEnd shortens a range by the part at its end that followers have yet to read or to settle.
func uncoveredEnd(followers []*follower, p position) int64 {
	end := *p.End
	for isShorter := true; isShorter; {
		isShorter = false
		for _, f := range followers {
			if seq := f.position().Seq; f.marks.hash == p.server().Hash() && seq < end && end <= f.log.end {
				end = seq
				isShorter = true
			}
		}
	}
	return end
}
