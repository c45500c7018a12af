package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/rules"
	"orthanc-oauth/internal/util/wording"
)

// Selection says which studies are compared. A study must meet all of its conditions, and the rules
// of the server.
type Selection struct {
	Since   Since
	List    *StudyList      // If it is set, only its studies are selected.
	Label   string          // If it is set, only studies with this label are selected.
	Match   []rules.Pattern // A study must match one pattern for each tag that has any.
	Exclude []rules.Pattern // A study must match none of these.
	// Anonymized selects the anonymized copies instead of the other studies.
	Anonymized bool
	// IsKindChosen says that the operator has set Anonymized, to either value.
	IsKindChosen bool
}

// isNarrow reports whether the operator has asked for particular studies, and so expects to find some.
func (s Selection) isNarrow() bool { return s.Label != "" || s.List != nil || len(s.Match) > 0 }

func (s Selection) hasLabel(candidate study) bool {
	return s.Label == "" || slices.Contains(candidate.Labels, s.Label)
}

// selectStudies sets c.Findings, and counts the studies that it leaves out in the report.
func (c *Comparison) selectStudies(ctx context.Context) error {
	t := newTracker(rules.Set{Match: c.cfg.Match, Exclude: c.cfg.Exclude}, c.server.rules)
	candidates, err := c.listCandidates(ctx, t)
	if err != nil {
		return err
	}
	canGoOn, err := c.cfg.List.checkFound(c.isForSending)
	if !canGoOn {
		return err
	}
	c.lackingLines = err
	if err := c.judgeCandidates(ctx, candidates, t); err != nil {
		return err
	}
	if err := t.rejectUnknownIdentifiers(); err != nil {
		return err
	}
	if err := t.rejectNearMisses(); err != nil && c.isForSending {
		return err
	}
	c.Report.Effects = t.result()
	c.omissions = c.cfg.List.omissions()
	c.linkVersions()
	slices.SortFunc(c.Findings, func(a, b *Finding) int { return cmp.Compare(b.lastUpdate, a.lastUpdate) })
	switch {
	case len(c.Findings) > 0 || !c.cfg.isNarrow():
		return nil
	case c.Report.LeftOutByRules > 0:
		return fmt.Errorf("no study meets all conditions, because the rules of the server %q leave out %s; flags and --from cannot override them", c.cfg.Server, wording.Studies(c.Report.LeftOutByRules))
	case c.lackingLines != nil:
		return nil
	case c.cfg.List == nil && len(c.cfg.Match)+len(c.cfg.Exclude) == 0:
		return fmt.Errorf("the label %q selects no study; check its spelling, and --since", c.cfg.Label)
	}
	return errors.New("no study meets all conditions; check the values of the flags that select and exclude studies")
}

// listCandidates reads all studies, and returns those that may be selected, depending on the patterns.
func (c *Comparison) listCandidates(ctx context.Context, t *tracker) (candidates []study, err error) {
	now, err := c.orthanc.rest.With(ctx).Now()
	if err != nil {
		return nil, fmt.Errorf("cannot read Orthanc's time: %w", err)
	}
	c.Report.Since = c.cfg.Since.resolve(now)
	since := c.Report.Since.Format(orthanc.TimeLayout)
	older := 0
	classify := func(s study) {
		c.Report.Total++
		known := rules.NewStudy(s.ID, s.index(), nil)
		t.noteStudy(known)
		isRecent := s.LastUpdate >= since || s.LastUpdate == ""
		isNamed := c.cfg.List.find(s)
		isWanted := isNamed && c.cfg.hasLabel(s) && !c.conditions()[byMatchFlags].JudgeKnown(known).IsLeftOut()
		if isWanted && isRecent {
			s.Labels = nil
			candidates = append(candidates, s)
			return
		}
		isExcluded := c.isKnownToBeExcluded(known)
		if isWanted && !isExcluded {
			older++
		}
		if isNamed {
			c.cfg.List.noteLeftOut(s)
		}
		c.leaveOut(s, isExcluded)
	}
	var unnumbered []study
	err = c.orthanc.eachStudy(ctx, func(s study) {
		if c.cfg.List.mayNameBySeries(s) {
			c.cfg.List.find(s) // A line with its UID or ID is matched already.
			unnumbered = append(unnumbered, s)
		} else {
			classify(s)
		}
	}, func(done, total int) { c.cfg.Progress("Reading studies", done, total) })
	if err != nil {
		return nil, fmt.Errorf("cannot list Orthanc's studies: %w", err)
	}
	if err := c.addListedNumbers(ctx, unnumbered); err != nil {
		return nil, err
	}
	for _, s := range unnumbered {
		classify(s)
	}
	c.Report.older = older
	return candidates, nil
}

// judgeCandidates selects the candidates that meet all conditions, and those that cannot be judged.
func (c *Comparison) judgeCandidates(ctx context.Context, candidates []study, t *tracker) error {
	done := 0
	for batch := range slices.Chunk(candidates, batchStudies) {
		if len(t.patterns) > 0 {
			c.cfg.Progress("Reading tags", done, len(candidates))
		}
		done += len(batch)
		var judgements []*judgement
		for _, s := range batch {
			judgements = append(judgements, c.newJudgement(ctx, s))
		}
		if err := c.judgeEach(ctx, judgements); err != nil {
			return err
		}
		for _, j := range judgements {
			c.addIfSelected(ctx, j, t)
		}
	}
	return nil
}

func (c *Comparison) addIfSelected(ctx context.Context, j *judgement, t *tracker) {
	t.noteStudy(j.values)
	if j.verdict.IsLeftOut() {
		// A study of the other kind is skipped anyway. Counting it would suggest that an exclusion has an effect.
		if j.by != byExcludeFlags || c.isOfSelectedKind(ctx, j.ID) {
			t.noteLeftOut(j.ID, j.values, j.verdict, j.by == byRules)
		}
		c.cfg.List.noteLeftOut(j.study)
		c.leaveOut(j.study, c.isKnownToBeExcluded(j.values))
		return
	}
	t.noteSelected(j.ID, j.values)
	f := newFinding(j.study)
	f.mayBeQueried = j.err == nil
	if j.err == nil && j.IsStable {
		f.judgedUpdate = j.LastUpdate
	}
	c.Findings = append(c.Findings, f)
	if !j.IsStable {
		c.leaveOut(j.study, j.err != nil)
	}
}

func (c *Comparison) isOfSelectedKind(ctx context.Context, id string) bool {
	meta, err := c.orthanc.metadata(ctx, id)
	return err == nil && meta.isAnonymizedCopy() == c.cfg.Anonymized
}

// leaveOut notes a study that is not compared. The archive must not even be asked for an excluded one.
func (c *Comparison) leaveOut(s study, isExcluded bool) {
	c.notCompared = append(c.notCompared, studyRef{s.ID, s.MainDicomTags.StudyInstanceUID, s.LastUpdate, isExcluded})
}
