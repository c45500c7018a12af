package forward

import (
	"errors"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/util/hint"
)

// failureTimeout is how long forwarding may fail before the status says so. A database that restarts
// is back sooner.
const failureTimeout = time.Minute

// Status describes forwarding to one server.
type Status struct {
	// Images counts the queued images, including those that are listed only because their archive is down.
	Images int
	// ArrivingImages is the part of Images that is not due yet. They belong to ArrivingStudies studies.
	ArrivingImages, ArrivingStudies int
	HasMore                         bool // Orthanc's log has further changes, which have not been read yet.
	// OldestAt is when the oldest queued image arrived, and DueAt when the first one is or was due. Both
	// are zero if the queue is empty.
	OldestAt, DueAt time.Time

	// DeletedImages counts the new images since the start that this Orthanc deleted before they were due.
	DeletedImages int
	// HasForwarded is true once any image has been due since the start.
	HasForwarded bool

	// Problem is set if forwarding does not work, or if it works but can skip images.
	Problem   hint.Warning
	IsWorking bool
}

// snapshot describes the images of one destination that the engine does not know yet. It never changes
// once it is published.
type snapshot struct {
	Status
	server       resend.Server
	hasUnread    bool            // A follower has not reached its last change. Without an end, it never does.
	arriving     map[string]bool // by Orthanc's id of the study
	orderedUntil time.Time
}

func (f *Forwarder) publishSnapshots() {
	snapshots := map[string]*snapshot{}
	var allClaims []*claims
	for _, fo := range f.followers.all {
		allClaims = append(allClaims, fo.dispatcher.claims)
		if snapshots[fo.marks.hash] == nil {
			snapshots[fo.marks.hash] = &snapshot{server: fo.server, arriving: map[string]bool{}, orderedUntil: time.Now()}
		}
		fo.describe(snapshots[fo.marks.hash])
	}
	cannotForward := obstacle(f.cfg.Engine.Capabilities()).Text != ""
	f.mu.Lock()
	defer f.mu.Unlock()
	f.snapshots = snapshots
	f.claims = allClaims
	f.hasFollowers = len(snapshots) > 0
	f.cannotForward = cannotForward
	f.isLoaded = f.applied != nil
}

// OrderedUntil implements resend.Queue.
func (f *Forwarder) OrderedUntil(hash string) time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	if known := f.snapshots[hash]; known != nil {
		return known.orderedUntil
	}
	if f.cannotForward { // No image will ever be due.
		return time.Now()
	}
	return time.Time{}
}

// IsArriving implements resend.Queue.
func (f *Forwarder) IsArriving(hash, study string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	known := f.snapshots[hash]
	return known != nil && known.arriving[study]
}

// Destinations implements resend.Queue.
func (f *Forwarder) Destinations() (all []resend.Server, isKnown bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, known := range f.snapshots {
		all = append(all, known.server)
	}
	return all, f.isLoaded
}

// HasUnordered implements resend.Queue.
func (f *Forwarder) HasUnordered(hash string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	known := f.snapshots[hash]
	return known != nil && (known.hasUnread || len(known.arriving) > 0)
}

// Status returns the state of each server with Forward, by name. It does not call Orthanc.
func (f *Forwarder) Status() map[string]Status {
	caps := f.cfg.Engine.Capabilities()
	f.mu.Lock()
	problem := firstWarning(obstacle(caps), f.failureLocked())
	servers, snapshots := f.wanted.servers, f.snapshots
	f.mu.Unlock()
	all := make(map[string]Status, len(servers))
	for _, server := range servers {
		isWorking := problem.Text == ""
		status := Status{HasMore: isWorking}
		if known := snapshots[server.Hash()]; known != nil {
			status = known.Status
			status.ArrivingStudies = len(known.arriving)
		}
		due := f.cfg.Engine.QueueOf(server)
		status.Images = status.ArrivingImages + due.Images
		status.OldestAt = earlier(status.OldestAt, due.OldestAt)
		status.DueAt = earlier(status.DueAt, due.DueAt)
		status.IsWorking = isWorking
		status.Problem = firstWarning(problem, risk(caps))
		all[server.Name] = status
	}
	return all
}

func (f *Forwarder) failureLocked() hint.Warning {
	if errors.Is(f.lastErr, errSeqOverflow) {
		return hint.Warning{Text: "new images are not forwarded: " + errSeqOverflow.Error(), Remedy: overflowAdvice}
	}
	if time.Since(f.workedAt) < failureTimeout {
		return hint.Warning{}
	}
	cause := "a call to Orthanc has not returned"
	if f.lastErr != nil {
		cause = f.lastErr.Error()
	}
	return hint.Warning{Text: "new images are not forwarded: " + cause, Advice: "check Orthanc's database, its free space and its log; forwarding then continues by itself"}
}

// obstacle returns the reason why this Orthanc cannot forward, or the zero value.
func obstacle(caps resend.Capabilities) hint.Warning {
	switch {
	case caps.RefusesForward():
		return hint.Warning{
			Text:   "new images are not forwarded, because Forward is untested with a database plugin and a DICOMweb plugin before 1.18",
			Advice: "upgrade the DICOMweb plugin, as in Debian 13; or remove Forward from this server in the configuration, reload, and use the script of docs/operations/forwarding-script.md",
		}
	case caps.ReadOnly:
		return hint.Warning{
			Text:   "new images are not forwarded, because this Orthanc is ReadOnly and cannot record what it has sent",
			Advice: "remove Forward here, and set it on the Orthancs that receive the images",
		}
	}
	return hint.Warning{}
}

// risk returns the reason why this Orthanc may skip images although it forwards, or the zero value.
func risk(caps resend.Capabilities) hint.Warning {
	if !caps.SharedDatabase || caps.FixedIdentifier {
		return hint.Warning{}
	}
	return hint.Warning{
		Text:   "queued images are never forwarded if Orthanc restarts with another network address, as a new container does, because DatabaseServerIdentifier is not set",
		Advice: "wait until no images are queued, give each Orthanc a fixed DatabaseServerIdentifier, and restart it",
	}
}

// firstWarning returns the first of two warnings that says anything.
func firstWarning(first, second hint.Warning) hint.Warning {
	if first.Text != "" {
		return first
	}
	return second
}
