package verify

import (
	"context"
	"crypto/sha1" //nolint:gosec // Orthanc derives its IDs with SHA-1.
	"errors"
	"fmt"
	"slices"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
)

var errFormerPatient = errors.New("the archive lists the study only under the patient ID that it had before it was corrected in Orthanc; " +
	"have the archive's operator correct or delete it there")

var errSeveralPatients = errors.New("the selection has this study under several patients, as after a correction, and the archive may keep whichever comes first; " +
	"delete the wrong one in Orthanc, or send one at a time with --from and its Orthanc ID")

// rejectSeveralPatients makes those missing studies unchecked that have the same UID as another one.
func rejectSeveralPatients(findings []*Finding) {
	versions := map[string]int{}
	for _, f := range findings {
		if f.LacksImages() && len(f.DroppedImageIDs) == 0 {
			versions[f.uid]++
		}
	}
	for _, f := range findings {
		if f.LacksImages() && versions[f.uid] > 1 {
			f.State = Unchecked
			f.Err = errSeveralPatients
		}
	}
}

// rejectFormerPatient fails if the archive has a study only under the patient that Orthanc's /modify has
// replaced. Any other patient ID raises no alarm, because an archive may rewrite or merge them. Neither
// does a source that still exists, because that may be the version which is meant for this archive.
func (c *Comparison) rejectFormerPatient(ctx context.Context, f *Finding, meta metadata, patients []string) error {
	isListedAs := func(id string) bool {
		return slices.ContainsFunc(patients, func(patient string) bool {
			return patient != "" && orthancStudyID(patient, f.uid) == id
		})
	}
	source := meta["ModifiedFrom"]
	if !isListedAs(source) || isListedAs(f.ID) {
		return nil
	}
	_, err := c.orthanc.study(ctx, source)
	if orthancrest.IsNotFound(err) {
		return errFormerPatient
	}
	return err
}

// orthancStudyID returns the ID that Orthanc gives a study. It identifies the patient of a deleted study.
func orthancStudyID(patientID, studyUID string) string {
	sum := sha1.Sum([]byte(patientID + "|" + studyUID)) //nolint:gosec // See the import.
	return fmt.Sprintf("%x-%x-%x-%x-%x", sum[:4], sum[4:8], sum[8:12], sum[12:16], sum[16:])
}
