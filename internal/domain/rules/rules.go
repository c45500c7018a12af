// Package rules decides which studies belong in an archive. The plugin and the commands share it, so that a
// server's settings Match and Exclude and the flags of the same names always agree.
//
// A judgement reads as little as it can: first Orthanc's index, then the list of series, and only then one file
// of each series. A study that cannot be judged is neither selected nor left out, and the caller has to report it.
package rules

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	"orthanc-oauth/internal/domain/orthanc"
)

// Set is one selection. A study must match a pattern of Match for each tag that has any, and none of Exclude.
// The zero value selects every study.
type Set struct{ Match, Exclude []Pattern }

// Verdict is the result of a judgement.
type Verdict struct {
	// LeftOutBy has the patterns that keep the study out. Patterns that would have needed a further request
	// are not tested once there is one.
	LeftOutBy []Pattern
	// IsUndated says that a pattern on StudyDate keeps the study out because no series has a valid date.
	IsUndated bool
}

// IsLeftOut reports whether the study does not belong in the archive.
func (v Verdict) IsLeftOut() bool { return len(v.LeftOutBy) > 0 }

// IsUnmatched reports whether a pattern of Match keeps the study out.
func (v Verdict) IsUnmatched() bool {
	return slices.ContainsFunc(v.LeftOutBy, func(p Pattern) bool { return !p.isExclusion })
}

// Texts is a Set as the configuration and the API have it.
type Texts struct {
	Match   []string `json:"match,omitempty"`
	Exclude []string `json:"exclude,omitempty"`
}

// Parse returns the set that the texts describe.
func (t Texts) Parse() (set Set, err error) {
	for i, text := range slices.Concat(t.Match, t.Exclude) {
		p, err := parsePattern(text, i >= len(t.Match))
		switch {
		case err != nil:
			return Set{}, err
		case p.isExclusion:
			set.Exclude = append(set.Exclude, p)
		default:
			set.Match = append(set.Match, p)
		}
	}
	return set, nil
}

// Texts is the reverse of Texts.Parse.
func (s Set) Texts() (t Texts) {
	for _, p := range s.Match {
		t.Match = append(t.Match, p.String())
	}
	for _, p := range s.Exclude {
		t.Exclude = append(t.Exclude, p.String())
	}
	return t
}

// IsEmpty reports whether the set has no pattern.
func (s Set) IsEmpty() bool { return len(s.Match)+len(s.Exclude) == 0 }

// Digest is equal for sets that have the same patterns, in any order. Forward stores it, so it must not change.
func (s Set) Digest() string {
	t := s.Texts()
	slices.Sort(t.Match)
	slices.Sort(t.Exclude)
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q", t.Match, t.Exclude))
	return hex.EncodeToString(sum[:8])
}

// DigestOfTag is the Digest of the patterns for one tag.
func (s Set) DigestOfTag(name string) string {
	isOther := func(p Pattern) bool { return p.Tag() != name }
	return Set{slices.DeleteFunc(slices.Clone(s.Match), isOther), slices.DeleteFunc(slices.Clone(s.Exclude), isOther)}.Digest()
}

// JudgeByID is Judge for a study of which only Orthanc's ID is known. An empty set makes no request.
func (s Set) JudgeByID(id string, get Getter) (Verdict, error) { return s.JudgeCached(id, get, nil) }

// JudgeCached is like JudgeByID, but reads no file that the cache has, and adds the others to it.
func (s Set) JudgeCached(id string, get Getter, cache Cache) (Verdict, error) {
	if s.IsEmpty() {
		return Verdict{}, nil
	}
	var index Index
	if err := get(orthanc.StudyURI(id), &index); err != nil {
		return Verdict{}, explainUnreadable(err)
	}
	study := NewStudy(id, index, get)
	study.cache = cache
	return s.Judge(study)
}

// Judge reads as much of a study as the verdict needs. It fails only if what it could read does not decide.
func (s Set) Judge(study *Study) (Verdict, error) {
	for {
		verdict, needed := s.judgeKnown(study)
		if verdict.IsLeftOut() || len(needed) == 0 {
			return verdict, nil
		}
		untried := slices.DeleteFunc(slices.Clone(needed), study.hasTried)
		if len(untried) == 0 {
			return Verdict{}, explainUnreadable(study.errs[needed[0]])
		}
		study.read(slices.Min(untried))
	}
}

// JudgeKnown makes no request. A study that it does not leave out may still be left out by Judge.
func (s Set) JudgeKnown(study *Study) Verdict {
	verdict, _ := s.judgeKnown(study)
	return verdict
}

// judgeKnown also returns the sources whose further values could leave the study out.
func (s Set) judgeKnown(study *Study) (verdict Verdict, needed []source) {
	isMatched := map[*tag]bool{}
	for _, p := range s.Match {
		isMatched[p.tag] = isMatched[p.tag] || p.Matches(study)
	}
	for _, p := range slices.Concat(s.Match, s.Exclude) {
		switch from := p.sourceFor(study); {
		case !p.isExclusion && isMatched[p.tag]:
		case p.isExclusion && p.Matches(study):
			verdict.LeftOutBy = append(verdict.LeftOutBy, p)
		case !study.hasAllOf(from):
			needed = append(needed, from)
		case len(p.valuesOf(study)) == 0:
			verdict.IsUndated = true
			verdict.LeftOutBy = append(verdict.LeftOutBy, p)
		case !p.isExclusion:
			verdict.LeftOutBy = append(verdict.LeftOutBy, p)
		}
	}
	return verdict, needed
}

func explainUnreadable(err error) error {
	return fmt.Errorf("cannot read the tags that decide whether the study belongs in the archive: %w", err)
}
