package diagnosis

import (
	"strconv"
	"strings"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/rules"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// manyUnmatched is the number of studies from which a Match that has passed none may be misspelt.
const manyUnmatched = 10

// RulesStatus describes the settings Match and Exclude of a server. A pattern may name a patient, so no
// notice repeats one, and the support bundle hides this part.
type RulesStatus struct {
	rules.Texts
	LeftOutStudies int    `json:"left_out_studies"` // new studies since the start
	Text           string `json:"text"`             // the fields above as sentences

	unmatched         int // See rules.Counts.
	isIgnoredByScript bool
}

// StatusOfRules returns nil for a server without rules.
func StatusOfRules(set rules.Set, counts rules.Counts, isIgnoredByScript bool) *RulesStatus {
	if set.IsEmpty() {
		return nil
	}
	status := &RulesStatus{Texts: set.Texts(), LeftOutStudies: counts.LeftOut, unmatched: counts.Unmatched, isIgnoredByScript: isIgnoredByScript}
	return status.withHeld(0)
}

// withHeld returns a copy whose text also counts the unsent studies that are held because of the rules.
func (s RulesStatus) withHeld(held int) *RulesStatus {
	var counts []string
	if s.LeftOutStudies > 0 || held == 0 {
		counts = append(counts, "left out "+wording.Count(s.LeftOutStudies, "new study", "new studies")+" since Orthanc started")
	}
	if held > 0 {
		counts = append(counts, "held "+wording.Count(held, "unsent study", "unsent studies"))
	}
	s.Text = describePatterns("Match", s.Match) + describePatterns("Exclude", s.Exclude) + "The rules have " + strings.Join(counts, ", and have ") + "."
	return &s
}

// describeCause returns the text of a stored cause. One that names the rules says nothing about the present ones.
func (list ListState) describeCause(c cause.Cause) string {
	now := "the study was held by rules that the server no longer has"
	if list.HasRules {
		now = "the server's Match or Exclude left the study out at the last attempt"
	}
	return strings.Replace(c.Text, resend.CauseLeftOut.Text, now, 1)
}

// maxShownPatterns keeps a long list of patients from filling the screen.
const maxShownPatterns = 10

func describePatterns(setting string, patterns []string) string {
	if len(patterns) == 0 {
		return ""
	}
	text := setting + ": " + strings.Join(patterns[:min(len(patterns), maxShownPatterns)], "; ")
	if more := len(patterns) - maxShownPatterns; more > 0 {
		text += " and " + strconv.Itoa(more) + " more"
	}
	return text + ". "
}

// describeUnmatched does not degrade the status, because a research archive may get one study a week.
func (f serverFacts) describeUnmatched() *Notice {
	if f.server.Rules == nil || f.server.Rules.unmatched < manyUnmatched {
		return nil
	}
	return &Notice{
		Kind:   NoticeNothingMatches,
		Text:   "The Match of " + f.name() + " has left out " + wording.Count(f.server.Rules.unmatched, "new study", "new studies") + ", and none has passed.",
		Remedy: hint.Do("if that is not intended, correct Match and reload; to find the studies that were left out by mistake, then run {command}", dryRunCommand(f.argument())),
	}
}

func (f serverFacts) describeOldScript() *Notice {
	if f.server.Rules == nil || !f.server.Rules.isIgnoredByScript {
		return nil
	}
	return &Notice{
		Kind:   NoticeOldScript,
		Text:   "Orthanc runs an old copy of forward.lua, which ignores the Match and Exclude of " + f.name() + ", and so may send studies that do not belong in that archive.",
		Advice: "replace the script with forward.lua of this version, copy SERVER and SINCE into it, and restart Orthanc",
	}
}
