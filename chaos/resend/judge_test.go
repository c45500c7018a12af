//go:build chaos

package resend

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/internal/ops/diagnosis"
)

// study is the test's record of a study.
type study struct {
	number      int
	id, patient string   // Orthanc's ids
	ids, uids   []string // Orthanc's ids and the SOP Instance UIDs of its instances
	deleted     bool     // It was deleted, or replaced by a modified study with new UIDs.
	overwritten bool     // It was modified in place, for which Orthanc deletes it for a moment.
	// unnamed is true if a job has named its patient or instances instead of it. If the study is
	// deleted while that job is open, the plugin can list the loss only without the study's id.
	unnamed bool
	history []string
}

func (s *study) String() string {
	return fmt.Sprintf("study %d (%s)\n\t%s", s.number, s.id, strings.Join(s.history, "\n\t"))
}

func (s *study) wasRemoved() bool { return s.deleted || s.overwritten }

func (s *study) note(format string, args ...any) {
	s.history = append(s.history, time.Now().Format("15:04:05.000 ")+fmt.Sprintf(format, args...))
}

// intent is a user's request to send instances to a server.
type intent struct {
	study  *study
	uids   []string
	server string
	// archives begins with the archive that the server stood for. The server's later archives
	// follow only if the job was still open at the change, or if the operator has chosen them.
	archives []*stow.Archive

	member *member
	job    string

	optional bool // Orthanc has forgotten the job before it showed whether a cancel came in time.
	// cancelled is true if Orthanc has confirmed a cancel. An upload may then begin only before
	// uploadsEndAt, which is zero if the job never ran.
	cancelled    bool
	uploadsEndAt time.Time
}

func (i *intent) hasArrived(uid string) bool {
	return slices.ContainsFunc(i.archives, func(a *stow.Archive) bool { return a.Has(uid) })
}

func (i *intent) isRequired() bool { return !i.optional && !i.cancelled }

// judge knows what was meant from the test's own requests. It uses nothing of the engine but the
// list that an operator sees.
type judge struct {
	archives []*stow.Archive
	intents  []*intent
}

// allowArchive lets the intents that match deliver to another archive.
func (j *judge) allowArchive(a *stow.Archive, matches func(*intent) bool) {
	for _, i := range j.intents {
		if matches(i) && !slices.Contains(i.archives, a) {
			i.archives = append(i.archives, a)
			i.study.note("job %s may also deliver to %s", i.job, a.Name)
		}
	}
}

// checkUploads returns an error for each instance that was sent to an archive against the users' will.
func (j *judge) checkUploads() error {
	intentsByUID := map[string][]*intent{}
	for _, i := range j.intents {
		for _, uid := range i.uids {
			intentsByUID[uid] = append(intentsByUID[uid], i)
		}
	}
	var violations []error
	for _, a := range j.archives {
		for uid, beganAt := range a.LastUploads() {
			intents := intentsByUID[uid]
			isForArchive := func(i *intent) bool { return slices.Contains(i.archives, a) }
			permits := func(i *intent) bool { return isForArchive(i) && (!i.cancelled || beganAt.Before(i.uploadsEndAt)) }
			upload := fmt.Sprintf("%s was sent to %s at %s", uid, a.Name, beganAt.Format("15:04:05.000"))
			switch {
			case len(intents) == 0:
				violations = append(violations, fmt.Errorf("UNREQUESTED: %s", upload))
			case !slices.ContainsFunc(intents, isForArchive):
				violations = append(violations, fmt.Errorf("MISDIRECTED: %s: %v", upload, intents[0].study))
			case !slices.ContainsFunc(intents, permits):
				violations = append(violations, fmt.Errorf("SENT AFTER A CANCEL: %s: %v", upload, intents[0].study))
			}
		}
	}
	return errors.Join(violations...)
}

// transfer names a study on its way to a server.
type transfer struct {
	server string
	study  *study
}

// missing returns the UIDs that were meant and have not arrived.
func (j *judge) missing() map[transfer][]string {
	missing := map[transfer][]string{}
	for _, i := range j.intents {
		key := transfer{i.server, i.study}
		for _, uid := range i.uids {
			if i.isRequired() && !i.hasArrived(uid) && !slices.Contains(missing[key], uid) {
				missing[key] = append(missing[key], uid)
			}
		}
	}
	return missing
}

// checkListed returns an error for each transfer that misses more instances than the members' lists
// show. The lists have only counts, so checkDelivered completes the proof.
func (j *judge) checkListed(lists [][]diagnosis.UnsentStudy) error {
	var violations []error
	withoutStudy := map[string][]error{} // by server, one for each instance
	for key, uids := range j.missing() {
		listed := countListed(lists, key)
		if listed >= len(uids) {
			continue
		}
		violation := fmt.Errorf("SILENTLY LOST: %v have not reached %s, and %d are listed: %v", uids, key.server, listed, key.study)
		if key.study.unnamed && key.study.wasRemoved() {
			withoutStudy[key.server] = append(withoutStudy[key.server], slices.Repeat([]error{violation}, len(uids)-listed)...)
		} else {
			violations = append(violations, violation)
		}
	}
	for server, candidates := range withoutStudy {
		if listed := countListed(lists, transfer{server, &study{}}); listed < len(candidates) {
			violations = append(violations, fmt.Errorf("only %d of the following %d instances are listed without a study", listed, len(candidates)))
			violations = append(violations, slices.Compact(candidates)...)
		}
	}
	return errors.Join(violations...)
}

// countListed counts the listed instances of a transfer. Members may show the same waiting and held
// instances, so the longest list counts. Each member lists its own losses, so those add up.
func countListed(lists [][]diagnosis.UnsentStudy, key transfer) int {
	var sendable, lost int
	for _, list := range lists {
		count := 0
		for _, entry := range list {
			switch {
			case entry.Server != key.server || entry.Study != key.study.id:
			case entry.State == "lost":
				lost += entry.Instances + entry.UnknownJobs*len(key.study.uids)
			default:
				count += entry.Instances
			}
		}
		sendable = max(sendable, count)
	}
	return sendable + lost
}

// checkDelivered applies after the operator has resent everything. An instance may then be missing
// only if the test has deleted it.
func (j *judge) checkDelivered() error {
	var violations []error
	for key, uids := range j.missing() {
		if !key.study.wasRemoved() {
			violations = append(violations, fmt.Errorf("NOT DELIVERED: %v have not reached %s: %v", uids, key.server, key.study))
		}
	}
	return errors.Join(violations...)
}

// summary counts the instances of all intents by their fate.
func (j *judge) summary() string {
	var meant, arrived, afterChange, cancelled, optional, optionalArrived int
	for _, i := range j.intents {
		for _, uid := range i.uids {
			switch {
			case i.cancelled:
				cancelled++
			case i.optional:
				optional++
				if i.hasArrived(uid) {
					optionalArrived++
				}
			default:
				meant++
				if i.hasArrived(uid) {
					arrived++
					if !i.archives[0].Has(uid) {
						afterChange++
					}
				}
			}
		}
	}
	return fmt.Sprintf("%d jobs; instances: %d meant, %d arrived (%d at a server's new Url), %d missing, %d cancelled in time, %d optional (%d arrived)",
		len(j.intents), meant, arrived, afterChange, meant-arrived, cancelled, optional, optionalArrived)
}
