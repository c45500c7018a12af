package verify

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/domain/rules"
	"orthanc-oauth/internal/util/wording"
)

// maxNamedIDs is how many studies a line about a pattern names.
const maxNamedIDs = 5

// Effects shows what the patterns have done, so that a misspelt one does not go unnoticed. It names studies by
// Orthanc's IDs.
type Effects struct {
	Exclusions []Exclusion  `json:"exclusions,omitempty"`
	Rules      []RuleEffect `json:"rules,omitempty"`
	// LeftOutByRules counts the studies that only the flags would have selected.
	LeftOutByRules int `json:"left_out_by_rules,omitempty"`
	// Unmatched has the values of the flags and rules that no study of the selection has.
	Unmatched  []string   `json:"unmatched,omitempty"`
	NearMisses []NearMiss `json:"near_misses,omitempty"`
	// Undated has the studies that a pattern on StudyDate has left out, because they have no valid date.
	Undated []string `json:"undated,omitempty"`

	hasRuleLeftOutUndated bool
}

// Exclusion says how many studies a value of --exclude has taken out of the selection.
type Exclusion struct {
	Pattern string `json:"pattern"`
	Studies int    `json:"studies"`
}

// RuleEffect says how many studies a pattern of the server's rules has taken out of the selection.
type RuleEffect struct {
	Setting string `json:"setting"` // Match or Exclude
	Pattern string `json:"pattern"`
	Studies int    `json:"studies"`
}

// NearMiss has the selected studies that an exclusion almost matches.
type NearMiss struct {
	Pattern string   `json:"pattern"`
	Studies []string `json:"studies"`
}

// trackedPattern counts the effect of one pattern. Each of its values is tracked too.
type trackedPattern struct {
	rules.Pattern
	isRule  bool
	leftOut int

	values     []*trackedPattern
	hasMatch   bool // It matches a study in Orthanc, which need not be selected.
	hasEffect  bool // It has selected or excluded a study.
	nearMisses []string
}

// tracker collects the effects of all patterns during a selection.
type tracker struct {
	patterns []*trackedPattern
	values   []*trackedPattern
	effects  Effects

	hasSelected bool
}

func newTracker(flags, stored rules.Set) *tracker {
	t := &tracker{}
	for i, set := range []rules.Set{flags, stored} {
		for _, p := range slices.Concat(set.Match, set.Exclude) {
			whole := &trackedPattern{Pattern: p, isRule: i > 0}
			for _, value := range p.Split() {
				whole.values = append(whole.values, &trackedPattern{Pattern: value, isRule: whole.isRule})
			}
			t.patterns = append(t.patterns, whole)
			t.values = append(t.values, whole.values...)
		}
	}
	return t
}

// noteStudy takes any study of Orthanc.
func (t *tracker) noteStudy(s *rules.Study) {
	for _, v := range t.values {
		v.hasMatch = v.hasMatch || v.Matches(s)
	}
}

func (t *tracker) noteSelected(id string, s *rules.Study) {
	t.hasSelected = true
	for _, v := range t.values {
		if !v.IsExclusion() {
			v.hasEffect = v.hasEffect || v.Matches(s)
		} else if v.AlmostMatches(s) {
			v.nearMisses = append(v.nearMisses, id)
		}
	}
}

func (t *tracker) noteLeftOut(id string, s *rules.Study, verdict rules.Verdict, isByRules bool) {
	if isByRules {
		t.effects.LeftOutByRules++
	}
	if verdict.IsUndated {
		t.effects.Undated = append(t.effects.Undated, id)
		t.effects.hasRuleLeftOutUndated = t.effects.hasRuleLeftOutUndated || isByRules
	}
	for _, p := range t.patterns {
		if p.isRule != isByRules || !slices.ContainsFunc(verdict.LeftOutBy, p.Equal) {
			continue
		}
		p.leftOut++
		for _, v := range p.values {
			v.hasEffect = v.hasEffect || v.Matches(s)
		}
	}
}

func (t *tracker) result() Effects {
	effects := t.effects
	for _, p := range t.patterns {
		switch {
		case p.isRule && p.IsExclusion():
			effects.Rules = append(effects.Rules, RuleEffect{"Exclude", p.String(), p.leftOut})
		case p.isRule:
			effects.Rules = append(effects.Rules, RuleEffect{"Match", p.String(), p.leftOut})
		case p.IsExclusion():
			effects.Exclusions = append(effects.Exclusions, Exclusion{p.String(), p.leftOut})
		}
		isBlameless := p.isRule && p.leftOut == 0 && !t.hasSelected // Another rule has left out every study.
		for _, v := range p.values {
			// The line of an exclusion without any effect says so already.
			if !v.hasEffect && !isBlameless && (!p.IsExclusion() || p.leftOut > 0 && len(p.values) > 1) {
				effects.Unmatched = append(effects.Unmatched, v.String())
			}
			if len(v.nearMisses) > 0 {
				effects.NearMisses = append(effects.NearMisses, NearMiss{v.String(), v.nearMisses})
			}
		}
	}
	return effects
}

// rejectUnknownIdentifiers fails if --match names a patient or a study that Orthanc does not have.
func (t *tracker) rejectUnknownIdentifiers() error {
	var unknown []string
	for _, v := range t.values {
		if !v.isRule && !v.IsExclusion() && v.IsIdentifier() && !v.hasMatch {
			unknown = append(unknown, v.String())
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	return fmt.Errorf("no study in Orthanc has %s; check the case and any leading zeros, or remove the value from --match", strings.Join(unknown, " or "))
}

// rejectNearMisses fails for a value of --exclude that matches no study at all, but almost matches selected ones, as
// RES- does with RES-12. Any other value without a match may just be a precaution.
func (t *tracker) rejectNearMisses() error {
	for _, v := range t.values {
		if !v.isRule && !v.hasMatch && len(v.nearMisses) > 0 {
			return fmt.Errorf("--exclude %s matches no study in Orthanc, but almost matches %s of the selection (%s); a pattern must cover the whole value, "+
				"so add * or correct its punctuation; if those studies do belong in the archive, this run does not need the value",
				v, wording.Studies(len(v.nearMisses)), abbreviateIDs(v.nearMisses))
		}
	}
	return nil
}

// WriteEffects writes a line for each effect.
func (e Effects) WriteEffects(out io.Writer) {
	for _, r := range e.Rules {
		terminal.PrintWrapped(out, "Rule:     ", fmt.Sprintf("%s %s has left out %s", r.Setting, r.Pattern, wording.Studies(r.Studies)))
	}
	for _, x := range e.Exclusions {
		text := wording.Studies(x.Studies) + " with " + x.Pattern
		if x.Studies == 0 {
			text = "no study, because none of the selection has " + x.Pattern + "; check its spelling"
		}
		terminal.PrintWrapped(out, "Excluded: ", text)
	}
	if len(e.Unmatched) > 0 {
		terminal.PrintWrapped(out, "No match: ", "no study of the selection has "+strings.Join(e.Unmatched, " or "))
	}
	for _, m := range e.NearMisses {
		terminal.PrintWrapped(out, "Similar:  ", fmt.Sprintf("%s does not exclude %s that it almost matches: %s", m.Pattern, wording.Studies(len(m.Studies)), abbreviateIDs(m.Studies)))
	}
	if len(e.Undated) > 0 {
		advice := "To select such a study, name it with --from, and use no pattern on StudyDate."
		if e.hasRuleLeftOutUndated {
			advice = "No flag overrides a rule, so correct the date of such a study, or send it with Orthanc Explorer."
		}
		terminal.PrintWrapped(out, "Undated:  ", fmt.Sprintf("%s left out, because no series has a valid StudyDate: %s. %s", wording.Studies(len(e.Undated)), abbreviateIDs(e.Undated), advice))
	}
}

func abbreviateIDs(ids []string) string {
	text := strings.Join(ids[:min(len(ids), maxNamedIDs)], ", ")
	if more := len(ids) - maxNamedIDs; more > 0 {
		text += fmt.Sprintf(" and %d more, which --json lists", more)
	}
	return text
}
