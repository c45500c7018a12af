package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// withPatient returns the images with another patient ID and the same UIDs.
func withPatient(images []idptest.Instance, patientID string) []idptest.Instance {
	images = slices.Clone(images)
	for i := range images {
		images[i].PatientID = patientID
		images[i].Raw = images[i].Encode(16)
	}
	return images
}

func (l *verifyLab) anonymize(study string) string {
	l.t.Helper()
	var anonymized struct{ ID string }
	l.must(l.orthanc.Post(l.t.Context(), "/studies/"+study+"/anonymize", struct{}{}, &anonymized))
	return anonymized.ID
}

func (l *verifyLab) deleteStudy(study string) {
	l.t.Helper()
	_, err := l.orthanc.Do(l.t.Context(), http.MethodDelete, "/studies/"+study, "", nil)
	l.must(err)
}

// beginPeriod returns the flag for a period that leaves out the given study and all earlier ones.
func (l *verifyLab) beginPeriod(lastOlderStudy string) string {
	l.t.Helper()
	l.must(l.orthanc.AwaitStable(l.t.Context(), lastOlderStudy))
	now, err := l.orthanc.Do(l.t.Context(), http.MethodGet, "/tools/now", "", nil)
	l.must(err)
	return "--since " + string(now)
}

// recordDrop writes the record that a drop of these images leaves.
func (l *verifyLab) recordDrop(server string, images ...proctest.StoredInstance) {
	l.t.Helper()
	var ids []string
	for _, image := range images {
		ids = append(ids, image.ID[:17])
	}
	record, _ := json.Marshal(map[string][]string{server: ids})
	_, err := l.orthanc.Do(l.t.Context(), http.MethodPut, "/studies/"+images[0].ParentStudy+"/metadata/"+droprecord.Metadata, "", strings.NewReader(string(record)))
	l.must(err)
}

func TestVerify_ReportsAStudyOnlyUnderThePatientThatWasReplaced(t *testing.T) {
	t.Parallel()
	l := startVerifyLab(t)
	images := proctest.SyntheticStudy(1, 2)
	wrong := l.store(l.orthanc, images)
	l.store(l.archive, images)
	l.store(l.orthanc, proctest.SyntheticStudy(2, 1))
	l.store(l.archive, withPatient(proctest.SyntheticStudy(2, 1), "rewritten by the archive"))
	var patient struct{ ID string }
	l.must(l.orthanc.Get(t.Context(), "/studies/"+wrong+"/patient", &patient))
	l.must(l.orthanc.Post(t.Context(), "/patients/"+patient.ID+"/modify", map[string]any{
		"Replace": map[string]string{"PatientID": "corrected"}, "Force": true,
		"Keep": []string{"StudyInstanceUID", "SeriesInstanceUID", "SOPInstanceUID"},
	}, &patient))
	var studies []struct{ ID string }
	l.must(l.orthanc.Get(t.Context(), "/patients/"+patient.ID+"/studies", &studies))
	corrected := studies[0]
	l.must(l.orthanc.AwaitStable(t.Context(), corrected.ID))
	l.expect("archive", exitInconclusive, corrected.ID+" unchecked", "2 in the archive")

	l.deleteStudy(wrong)
	l.expect("archive", exitInconclusive, corrected.ID+" unchecked", "1 in the archive", "before it was corrected")
	stored, err := l.orthanc.ImportInstances(t.Context(), withPatient(images, "corrected"))
	l.must(err)
	l.recordDrop("archive", stored...)
	l.must(l.orthanc.AwaitStable(t.Context(), corrected.ID))
	l.expect("archive", exitInconclusive, "before it was corrected")

	l.store(l.archive, withPatient(images, "corrected"))
	l.expect("archive", exitOK, "2 in the archive")
}

func TestVerify_ReportsTheLaterOfTwoVersionsIfTheArchiveHasOnlyTheEarlier(t *testing.T) {
	t.Parallel()
	l := startVerifyLab(t)
	kept := proctest.SyntheticStudy(1, 2)
	replaced := proctest.SyntheticStudy(2, 2)
	l.store(l.archive, slices.Concat(kept, withPatient(replaced, "corrected")))
	l.store(l.orthanc, kept)
	period := l.beginPeriod(l.store(l.orthanc, replaced))
	later, err := l.orthanc.ImportInstances(t.Context(), withPatient(slices.Concat(kept, replaced), "corrected"))
	l.must(err)
	l.must(l.orthanc.AwaitStable(t.Context(), later[3].ParentStudy))
	unchecked := later[0].ParentStudy + " unchecked"
	l.expect("archive", exitInconclusive, unchecked, "3 in the archive", "before it was corrected")
	l.expect("archive "+period, exitInconclusive, unchecked, "1 in the archive")
	l.expect("archive --exclude PatientID=Can*", exitInconclusive, unchecked, "1 in the archive")

	l.recordDrop("another archive", later[:2]...)
	l.expect("archive", exitInconclusive, unchecked)
	givenUp := fmt.Sprintf(`{"archive": [%[1]q], "archive/given_up": [%[1]q]}`, later[0].ID[:17])
	_, err = l.orthanc.Do(t.Context(), http.MethodPut, "/studies/"+later[0].ParentStudy+"/metadata/"+droprecord.Metadata, "", strings.NewReader(givenUp))
	l.must(err)
	l.expect("archive", exitInconclusive, unchecked)
	l.recordDrop("archive", later[:2]...)
	l.expect("archive", exitOK, "4 in the archive")
}

func TestVerify_OffersNoOriginalIfOnlyOlderStudiesShowTheCopies(t *testing.T) {
	t.Parallel()
	l := startVerifyLab(t)
	original := l.store(l.orthanc, proctest.SyntheticStudy(1, 1))
	period := l.beginPeriod(l.anonymize(original))
	recent := l.store(l.orthanc, proctest.SyntheticStudy(2, 1))
	l.must(l.orthanc.AwaitStable(t.Context(), recent))
	if got := l.expect("archive --ids "+period, exitInconclusive, "add --anonymized=false", "0 missing"); got.out != "" {
		t.Errorf("identified originals are offered: %s", got.out)
	}

	// A site that deletes its originals must not pass without any comparison.
	l.deleteStudy(original)
	l.deleteStudy(recent)
	l.expect("archive", exitInconclusive, "add --anonymized=false")
}

func TestVerify_RaisesNoQuestionAtAnOrdinarySiteWithATeachingCopy(t *testing.T) {
	t.Parallel()
	l := startVerifyLab(t)
	delivered := l.store(l.orthanc, proctest.SyntheticStudy(0, 1))
	l.store(l.archive, proctest.SyntheticStudy(0, 1))
	l.must(l.orthanc.AwaitStable(t.Context(), delivered))
	// The outage has begun long before the period, so that more than a sample of older studies is missing.
	var last string
	for number := range 30 {
		last = l.store(l.orthanc, proctest.SyntheticStudy(1+number, 1))
	}
	period := l.beginPeriod(last)
	l.must(l.orthanc.AwaitStable(t.Context(), l.anonymize(delivered)))
	l.expect("archive "+period, exitOK, "1 anonymized")

	recent := l.store(l.orthanc, proctest.SyntheticStudy(99, 1))
	l.must(l.orthanc.AwaitStable(t.Context(), recent))
	if got := l.expect("archive --ids "+period, exitFailed, "1 missing"); strings.TrimSpace(got.out) != recent {
		t.Errorf("the IDs are %q", got.out)
	}
}

func TestVerify_ExcusesAStudyThatLacksADroppedImage(t *testing.T) {
	t.Parallel()
	l := startVerifyLab(t)
	images := proctest.SyntheticStudy(1, 3)
	dropped, err := l.orthanc.ImportInstances(t.Context(), images[:2])
	l.must(err)
	study := dropped[0].ParentStudy
	l.must(l.orthanc.AwaitStable(t.Context(), study))
	l.recordDrop("another archive", dropped...)
	l.expect("archive", exitFailed, study+" missing 2 of 2")

	l.recordDrop("archive", dropped...)
	if got := l.expect("archive", exitOK, "0 missing", "1 dropped", "Dropped: 2 images"); strings.Contains(got.out, study) {
		t.Errorf("the dropped study is named without --dropped: %s", got.out)
	}
	l.expect("archive --dropped", exitOK, study+" dropped")
	var report verify.Report
	l.must(json.Unmarshal([]byte(l.expect("archive --dropped --json", exitOK).out), &report))
	if len(report.Studies) != 1 || len(report.Studies[0].DroppedImageIDs) != 2 {
		t.Errorf("the report is %+v", report)
	}

	l.store(l.orthanc, images[2:])
	l.must(l.orthanc.AwaitStable(t.Context(), study))
	l.expect("archive", exitOK, "Dropped: 2 images, and 1 more")
	l.expect("archive --dropped", exitOK, study+" dropped 1 of 3, and 2 dropped")
	if got := l.expect("archive --ids --dropped", exitOK); got.out != "" {
		t.Errorf("a study with dropped images is offered: %s", got.out)
	}

	l.store(l.archive, images[:2])
	l.expect("archive", exitFailed, study+" incomplete 1 of 3")
}
