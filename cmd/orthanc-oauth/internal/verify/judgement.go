package verify

import (
	"cmp"
	"context"
	"errors"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/internal/domain/rules"
	"orthanc-oauth/internal/util/taskgroup"
)

// This file applies the flags and the server's rules to one study.

// These are the indexes of Comparison.conditions. A study counts for the first that leaves it out.
const (
	byMatchFlags = iota
	byRules
	byExcludeFlags
)

// judgement is what the patterns make of a study.
type judgement struct {
	study
	values  *rules.Study
	verdict rules.Verdict
	by      int   // This condition has left the study out.
	err     error // No condition leaves the study out, but one could not be tested.
}

// conditions keeps the flags apart from the rules, because a further pattern for a tag would widen their Match.
func (c *Comparison) conditions() [3]rules.Set {
	return [...]rules.Set{byMatchFlags: {Match: c.cfg.Match}, byRules: c.server.rules, byExcludeFlags: {Exclude: c.cfg.Exclude}}
}

func (c *Comparison) isKnownToBeExcluded(s *rules.Study) bool {
	return c.server.rules.JudgeKnown(s).IsLeftOut() || c.conditions()[byExcludeFlags].JudgeKnown(s).IsLeftOut()
}

func (c *Comparison) newJudgement(ctx context.Context, s study) *judgement {
	return &judgement{study: s, values: rules.NewStudy(s.ID, s.index(), c.orthanc.rest.With(ctx).Get), err: errors.New("the study was not judged")}
}

func (c *Comparison) judge(j *judgement) {
	var failure error
	for by, set := range c.conditions() {
		verdict, err := set.Judge(j.values)
		if verdict.IsLeftOut() {
			j.verdict = verdict
			j.by = by
			failure = nil
			break
		}
		failure = cmp.Or(failure, err)
	}
	j.err = failure
}

// judgeEach fails only if the other studies would fail too.
func (c *Comparison) judgeEach(ctx context.Context, judgements []*judgement) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	taskgroup.ForEach(nil, "judge a study", concurrentStudies, judgements, func(j *judgement) {
		if ctx.Err() != nil {
			return
		}
		if c.judge(j); errors.Is(j.err, orthancrest.ErrTimeout) || errors.Is(j.err, orthancrest.ErrDenied) {
			stop(j.err)
		}
	})
	return context.Cause(ctx)
}

// stillSelects reports whether a study meets the conditions that a change in Orthanc can affect. If it does not, it
// sets the state of the finding. The files of a study are read again only if it may have changed since its judgement.
func (c *Comparison) stillSelects(ctx context.Context, f *Finding, current study) (bool, error) {
	j := c.newJudgement(ctx, current)
	isJudged := f.judgedUpdate != "" && f.judgedUpdate == current.LastUpdate
	if !isJudged || c.isKnownToBeExcluded(j.values) || c.conditions()[byMatchFlags].JudgeKnown(j.values).IsLeftOut() {
		if c.judge(j); j.err != nil {
			return false, c.explainReadError(ctx, f, j.err)
		}
	}
	if j.verdict.IsLeftOut() || !c.cfg.hasLabel(current) {
		f.State = Deselected
		return false, nil
	}
	if current.IsStable { // Otherwise an image can still arrive within the second of LastUpdate.
		f.judgedUpdate = current.LastUpdate
	}
	return true, nil
}
