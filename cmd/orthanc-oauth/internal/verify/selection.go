package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
)

// Selection says which studies are compared. A study must meet all of its conditions.
type Selection struct {
	Since   Since
	List    *StudyList // If it is set, only its studies are selected.
	Label   string     // If it is set, only studies with this label are selected.
	Match   []Pattern  // A study must match one pattern for each tag that has any.
	Exclude []Pattern  // A study must match none of these.
	// Anonymized selects the anonymized copies instead of the other studies.
	Anonymized bool
	// IsKindChosen says that the operator has set Anonymized, to either value.
	IsKindChosen bool
}

// isNarrow reports whether the operator has asked for particular studies, and so expects to find some.
func (s Selection) isNarrow() bool { return s.Label != "" || s.List != nil || len(s.Match) > 0 }

// selectStudies sets c.Findings, and counts the studies that it leaves out in the report.
func (c *Comparison) selectStudies(ctx context.Context) error {
	exclusions := newExclusions(c.cfg.Exclude)
	candidates, err := c.listCandidates(ctx, exclusions)
	if err != nil {
		return fmt.Errorf("cannot list Orthanc's studies: %w", err)
	}
	if err := c.cfg.List.checkFound(); err != nil {
		return err
	}
	for done, s := range candidates {
		if s.modalities, err = c.readModalitiesIfNeeded(ctx, s, done, len(candidates)); err != nil {
			return err
		}
		c.addIfSelected(ctx, s, exclusions)
	}
	if err := exclusions.rejectNearMisses(); err != nil {
		return err
	}
	c.Report.Exclusions = exclusions.effects()
	slices.SortFunc(c.Findings, func(a, b *Finding) int { return cmp.Compare(b.lastUpdate, a.lastUpdate) })
	switch {
	case len(c.Findings) > 0 || !c.cfg.isNarrow():
		return nil
	case c.cfg.List == nil && len(c.cfg.Match)+len(c.cfg.Exclude) == 0:
		return fmt.Errorf("the label %q selects no study; check its spelling, and --since", c.cfg.Label)
	}
	return errors.New("no study meets all conditions; check the values of the flags that select and exclude studies")
}

// listCandidates reads all studies, and returns those that may be selected, depending on their
// modalities and the exclusions.
func (c *Comparison) listCandidates(ctx context.Context, exclusions exclusions) (candidates []study, err error) {
	now, err := c.orthanc.now(ctx)
	if err != nil {
		return nil, err
	}
	c.Report.Since = c.cfg.Since.resolve(now)
	since := c.Report.Since.Format(orthancTimeLayout)
	matchWithoutModalities := slices.DeleteFunc(slices.Clone(c.cfg.Match), Pattern.isForModalities)
	older := 0
	err = c.orthanc.eachStudy(ctx, func(s study) {
		c.Report.Total++
		isExcluded := exclusions.match(s)
		isRecent := s.LastUpdate >= since || s.LastUpdate == ""
		hasLabel := c.cfg.Label == "" || slices.Contains(s.Labels, c.cfg.Label)
		isWanted := c.cfg.List.find(s) && hasLabel && matchesEachTag(matchWithoutModalities, s)
		if isWanted && isRecent {
			s.Labels = nil
			candidates = append(candidates, s)
			return
		}
		if isWanted && !isExcluded {
			older++
		}
		c.leaveOut(s, isExcluded)
	}, func(done, total int) { c.cfg.Progress("Reading studies", done, total) })
	if err == nil {
		c.Report.older = older
	}
	return candidates, err
}

// readModalitiesIfNeeded asks for each study, because Orthanc 1.10 has no modalities in its list of studies.
func (c *Comparison) readModalitiesIfNeeded(ctx context.Context, s study, done, total int) ([]string, error) {
	if !slices.ContainsFunc(c.cfg.Match, Pattern.isForModalities) && !slices.ContainsFunc(c.cfg.Exclude, Pattern.isForModalities) {
		return nil, nil
	}
	c.cfg.Progress("Reading modalities", done, total)
	_, modalities, err := c.orthanc.series(ctx, s.ID)
	if err != nil && !orthancrest.IsNotFound(err) {
		return nil, fmt.Errorf("cannot read the modalities of a study from Orthanc: %w", err)
	}
	return modalities, nil
}

// addIfSelected selects a candidate whose modalities are known, if it meets all conditions.
func (c *Comparison) addIfSelected(ctx context.Context, s study, exclusions exclusions) {
	isExcluded := exclusions.match(s)
	switch {
	case !matchesEachTag(c.cfg.Match, s):
	case isExcluded:
		// A study of the other kind is skipped anyway. Counting it would suggest that the pattern has an effect.
		if meta, err := c.orthanc.metadata(ctx, s.ID); err == nil && meta.isAnonymizedCopy() == c.cfg.Anonymized {
			exclusions.count(s)
		}
	default:
		exclusions.noteSelected(s)
		c.Findings = append(c.Findings, newFinding(s))
		if s.IsStable {
			return
		}
	}
	c.leaveOut(s, isExcluded)
}

// leaveOut notes a study that is not compared. The archive must not even be asked for an excluded one.
func (c *Comparison) leaveOut(s study, isExcluded bool) {
	ref := studyRef{s.ID, s.MainDicomTags.StudyInstanceUID, s.LastUpdate}
	if isExcluded {
		ref.uid = ""
	}
	c.notCompared = append(c.notCompared, ref)
}
