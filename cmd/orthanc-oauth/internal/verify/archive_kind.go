package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"orthanc-oauth/internal/domain/orthanc"
)

// This file keeps identified studies from being offered to an archive that gets only anonymized copies.
// Orthanc does not record which kind an archive gets, so the archive's content has to show it.

// sampleSize is how many further studies are read, and asked for, to find out that kind.
const sampleSize = 20

var errUnknownKind = errors.New("the archive lists no identified study that was checked, and Orthanc has anonymized copies; " +
	"if the archive gets only such copies, add --anonymized; if it gets identified studies, add --anonymized=false")

// studyRef is the part of a study that is kept although it is not compared. There can be one for each study in Orthanc.
type studyRef struct {
	id, uid, lastUpdate string
	isExcluded          bool
}

// rejectUnknownKind fails if the archive may get only anonymized copies. The missing studies then count
// as unchecked, so that nobody sends them.
func (c *Comparison) rejectUnknownKind(ctx context.Context) error {
	r := c.Report
	isKindKnown := c.cfg.IsKindChosen || c.cfg.Anonymized || c.cfg.Label != "" || c.server.hasForward || c.archive.hasAnyStudy.Load()
	// Without a finding, only skipped copies could make a clean result wrong.
	dependsOnKind := r.HasFindings() || r.Anonymized > 0 && r.Unchecked == 0
	if isKindKnown || !dependsOnKind {
		return nil
	}
	err := c.findIdentifiedStudy(ctx)
	if err != nil {
		r.withdrawFindings()
		for _, f := range c.Findings {
			if f.LacksImages() {
				f.State = Unchecked
			}
		}
	}
	return err
}

// findIdentifiedStudy succeeds if Orthanc seems to have no anonymized copy, or if the archive lists an
// identified study of a sample.
func (c *Comparison) findIdentifiedStudy(ctx context.Context) error {
	hasCopy := c.Report.Anonymized > 0
	var identified []studyRef
	for _, s := range sampleByAge(c.notCompared) {
		switch meta, err := c.orthanc.metadata(ctx, s.id); {
		case orthanc.IsNotFound(err):
		case err != nil:
			return fmt.Errorf("cannot read a study from Orthanc: %w", err)
		case meta.isAnonymizedCopy():
			hasCopy = true
		case !s.isExcluded:
			identified = append(identified, s)
		}
	}
	if !hasCopy {
		return nil
	}
	for _, s := range identified {
		switch patients, _, err := c.archive.findStudy(ctx, s.uid); {
		case len(patients) > 0:
			return nil
		case err != nil && !errors.Is(err, errUnusableUID) && !mayMeanNoMatch(err):
			return err
		}
	}
	return errUnknownKind
}

// sampleByAge returns up to sampleSize studies, newest first. The gaps between them grow with their
// age, because the archive may lack both the newest studies, after an outage, and years of old ones.
func sampleByAge(studies []studyRef) (sample []studyRef) {
	slices.SortFunc(studies, func(a, b studyRef) int { return cmp.Compare(b.lastUpdate, a.lastUpdate) })
	for i := range min(len(studies), sampleSize) {
		rank := i + int(math.Pow(float64(max(1, len(studies)-sampleSize+1)), float64(i)/(sampleSize-1))) - 1
		sample = append(sample, studies[rank])
	}
	return sample
}
