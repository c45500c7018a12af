package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/internal/domain/orthanc"
)

// This file finds the accession numbers that Orthanc's index lacks. The index has the tags of a study's first file,
// which can be a report without that number.

// mayNameBySeries reports whether the list can name a study by a number that only its files have.
func (l *StudyList) mayNameBySeries(s study) bool {
	return l != nil && l.kind != uidColumn && strings.TrimSpace(s.MainDicomTags.AccessionNumber) == ""
}

// addListedNumbers gives each study the accession number of the list that one of its series has. Files are slow to
// read, so it reads the studies of the listed patients, and the others only while a line is unmatched.
func (c *Comparison) addListedNumbers(ctx context.Context, studies []study) error {
	list := c.cfg.List
	rank := func(s study) int {
		if list.patients[s.patient()] {
			return 0
		}
		return 1
	}
	// A patient's studies stay together, so that all of them are read if one matches.
	slices.SortFunc(studies, func(a, b study) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a.patient(), b.patient())) })
	var snapshots map[string]*snapshot
	failures := map[string]error{}
	for i, s := range studies {
		if list.unmatchedNumbers == 0 && !list.patients[s.patient()] {
			break
		}
		c.cfg.Progress("Reading accession numbers", i, len(studies))
		if i%batchStudies == 0 {
			var batch []*Finding
			for _, next := range studies[i:min(i+batchStudies, len(studies))] {
				batch = append(batch, newFinding(next))
			}
			snapshots = c.orthanc.readBatch(ctx, batch, false)
		}
		numbers, err := c.orthanc.seriesNumbers(ctx, s.ID, snapshots[s.ID])
		for _, number := range numbers {
			if list.findNumber(number, s.patient()) {
				studies[i].MainDicomTags.AccessionNumber = number
			}
		}
		if _, isAboutStudy := errors.AsType[orthancrest.StatusError](err); err != nil && !isAboutStudy {
			return err
		}
		if err != nil && !orthanc.IsNotFound(err) {
			failures[s.patient()] = fmt.Errorf("cannot read the accession number in the files of study %s, whose patient is in %s: %w; "+
				"repair that study, or name the studies by their UIDs", s.ID, list.path, err)
		}
	}
	for patient, err := range failures {
		if list.patients[patient] { // A damaged study of any other patient must not stop the command.
			return err
		}
	}
	return nil
}

// seriesNumbers returns the accession number in one file of each series. It reads the study if s is nil.
func (o orthancReader) seriesNumbers(ctx context.Context, id string, s *snapshot) (numbers []string, err error) {
	if s == nil {
		if s, err = o.readSingly(ctx, id); err != nil {
			return nil, err
		}
	}
	isRead := map[string]bool{}
	for _, image := range s.images {
		if isRead[image.seriesUID] {
			continue
		}
		isRead[image.seriesUID] = true
		var tags map[string]any // They are asked for by number, because a private tag can have the name of a standard one.
		if err := o.rest.With(ctx).Get(orthanc.InstanceURI(image.ID)+"/tags?short", &tags); err != nil {
			return numbers, err
		}
		if number, isText := tags["0008,0050"].(string); isText {
			numbers = append(numbers, number)
		}
	}
	return numbers, nil
}
