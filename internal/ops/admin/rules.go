package admin

import (
	"maps"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend"
)

// This file tells the page which held studies their servers' rules keep back now. The stored hold cannot say that,
// because the rules can change, and a later series can make a study match.

// maxJudgingTime bounds the requests to Orthanc for a long list. The engine judges each study again before it sends it.
const maxJudgingTime = 2 * time.Second

// findLeftOut returns the studies of the held entries that the rules leave out, and whether it has judged all of them.
func (a *adminHandler) findLeftOut(entries []resend.Entry) (leftOut map[resend.StudyName]bool, isComplete bool) {
	leftOut = map[resend.StudyName]bool{}
	isComplete = true
	deadline := time.Now().Add(maxJudgingTime)
	for _, e := range entries {
		if a.cfg.IsLeftOut == nil || e.State != resend.StateHeld || !canBeSent(e) {
			continue
		}
		if time.Now().After(deadline) {
			return leftOut, false
		}
		if isLeftOut, err := a.cfg.IsLeftOut(e.Server, e.Study); err != nil {
			isComplete = false
		} else if isLeftOut {
			leftOut[resend.StudyName{Server: e.Server, Study: e.Study}] = true
		}
	}
	return leftOut, isComplete
}

// withoutLeftOut removes the studies that the rules keep back from the snapshot of a selection, and counts them.
func (a *adminHandler) withoutLeftOut(s resend.Selection, all []resend.Entry) (resend.Selection, int) {
	counted := slices.DeleteFunc(all, func(e resend.Entry) bool { return !s.Counted[e.Fingerprint()] })
	leftOut, _ := a.findLeftOut(counted)
	s.Counted = maps.Clone(s.Counted)
	for _, e := range counted {
		if leftOut[resend.StudyName{Server: e.Server, Study: e.Study}] {
			delete(s.Counted, e.Fingerprint())
		}
	}
	return s, len(leftOut)
}
