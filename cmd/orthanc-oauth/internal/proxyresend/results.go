package proxyresend

import (
	"fmt"
	"maps"
	"slices"

	"orthanc-oauth/internal/util/wording"
)

// resultKind says what has become of a study. The output has this order.
type resultKind int

const (
	resultArrived resultKind = iota
	resultHeld               // The study was held before the resend, or the rules leave it out.
	resultDropped            // The resend has held the study after a drop.
	resultNowHeld
	resultUnanswered
	resultDeclined
	resultCancelled
	resultDeleted
	resultStopped
	// These kinds have a detail.
	resultNoServer
	resultUnchecked
	resultFailedAgain
	resultNotHeld
	resultNotCleared
)

// whyUnsent has the reason for each kind that makes the command fail. The detail follows it.
var whyUnsent = map[resultKind]string{
	resultNowHeld:     "held, because you have not confirmed it; use unsent resend --study or unsent drop --study",
	resultUnanswered:  "not confirmed by you; run the command at a terminal, where it asks, or see its help",
	resultDeclined:    "you have declined; repeat this command, or drop a study with unsent drop --study, and add --withhold if it must never arrive",
	resultCancelled:   "a job was cancelled when the upload failed; drop the study, or select it with unsent resend --study",
	resultDeleted:     "Orthanc no longer has all of the images; if another Orthanc has sent them, give its address with --orthanc; otherwise send them again from their source, or drop the study",
	resultStopped:     "not sent yet; repeat this command",
	resultNoServer:    "",
	resultUnchecked:   "could not be checked: ",
	resultFailedAgain: "failed again: ",
	resultNotHeld:     "it was dropped, or the server's rules leave it out, but it could not be held: ",
	resultNotCleared:  "the archive has the images, but the entry stays: ",
}

// results counts the studies of each kind by their detail, so that no cause hides another one.
type results map[resultKind]map[string]int

func (r results) add(kind resultKind, detail string) {
	if r[kind] == nil {
		r[kind] = map[string]int{}
	}
	r[kind][detail]++
}

// count is for a kind without a detail.
func (r results) count(kind resultKind) int { return r[kind][""] }

// describeUnsent returns one clause for each reason why studies have not arrived.
func (r results) describeUnsent() (clauses []string) {
	for _, kind := range slices.Sorted(maps.Keys(whyUnsent)) {
		for _, detail := range slices.Sorted(maps.Keys(r[kind])) {
			studies := wording.Count(r[kind][detail], "study has not", "studies have not")
			clauses = append(clauses, fmt.Sprintf("%s arrived (%s%s)", studies, whyUnsent[kind], detail))
		}
	}
	return clauses
}
