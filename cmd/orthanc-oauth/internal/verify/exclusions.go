package verify

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// exclusion tracks the effect of one value of --exclude. A misspelt one would send patient data.
type exclusion struct {
	Pattern
	studies    int  // It has taken this many studies out of the selection.
	hasMatch   bool // It matches a study in Orthanc, which need not be selected.
	nearMisses int  // This many selected studies contain its text, apart from punctuation.
}

type exclusions []*exclusion

func newExclusions(patterns []Pattern) (all exclusions) {
	for _, p := range patterns {
		all = append(all, &exclusion{Pattern: p})
	}
	return all
}

// match reports whether a study is excluded, and notes which patterns match it.
func (all exclusions) match(s study) (isExcluded bool) {
	for _, e := range all {
		if e.matches(s) {
			e.hasMatch = true
			isExcluded = true
		}
	}
	return isExcluded
}

// count counts a study that would otherwise have been selected.
func (all exclusions) count(s study) {
	for _, e := range all {
		if e.matches(s) {
			e.studies++
		}
	}
}

func (all exclusions) noteSelected(s study) {
	for _, e := range all {
		if text := lettersAndDigits(e.text); e.tag.isFreeText && !e.hasMatch && text != "" {
			if slices.ContainsFunc(e.tag.values(s), func(value string) bool { return strings.Contains(lettersAndDigits(value), text) }) {
				e.nearMisses++
			}
		}
	}
}

// rejectNearMisses fails for a pattern that matches no study at all, but almost matches selected ones, as
// RES- does with RES-12. Any other pattern without a match may just be a precaution.
func (all exclusions) rejectNearMisses() error {
	for _, e := range all {
		if !e.hasMatch && e.nearMisses > 0 {
			return fmt.Errorf("--exclude %s matches no study in Orthanc, but almost matches %s of the selection; "+
				"a pattern must cover the whole value, so add * or correct its punctuation, or else remove it", e, CountStudies(e.nearMisses))
		}
	}
	return nil
}

func (all exclusions) effects() (effects []Exclusion) {
	for _, e := range all {
		effects = append(effects, Exclusion{Pattern: e.String(), Studies: e.studies})
	}
	return effects
}

func lettersAndDigits(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, text)
}
