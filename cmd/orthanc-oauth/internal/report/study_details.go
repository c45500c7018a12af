package report

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/internal/delivery/proxylist"
	"orthanc-oauth/internal/domain/orthanc"
)

// studyDetails identifies an examination to the staff of a hospital.
type studyDetails struct {
	AccessionNumber string `json:"accession_number,omitempty"`
	StudyDate       string `json:"study_date,omitempty"`     // YYYY-MM-DD, unless Orthanc has an invalid date
	IsNotInOrthanc  bool   `json:"not_in_orthanc,omitempty"` // the study was deleted, or the operator may not see it
}

// maxConcurrentLookups keeps a long list from occupying Orthanc's HTTP threads.
const maxConcurrentLookups = 4

// addStudyDetails reads the details of the studies from Orthanc, and stops at the first error. The
// admin routes do not offer them, so that those hold no patient data.
func addStudyDetails(ctx context.Context, c *apiclient.Client, instance string, isSidecar bool, studies []unsentStudy) error {
	api, err := orthancrest.Of(c, instance, isSidecar)
	if err != nil {
		return err
	}
	locator := proxylist.Locator{Client: api.With(ctx)}
	lookups, ctx := errgroup.WithContext(ctx)
	lookups.SetLimit(maxConcurrentLookups)
	for i := range studies {
		if s := &studies[i]; s.Study != "" && ctx.Err() == nil {
			id, err := locator.FindStudy(proxylist.Record{Study: s.Study, StudyUID: proxylist.Hash(s.StudyUID)})
			if err != nil {
				return errors.Join(err, lookups.Wait())
			}
			lookups.Go(func() (err error) {
				s.studyDetails, err = fetchStudyDetails(ctx, api, id)
				return err
			})
		}
	}
	return lookups.Wait()
}

func fetchStudyDetails(ctx context.Context, api orthancrest.API, id string) (studyDetails, error) {
	var study struct {
		MainDicomTags struct{ AccessionNumber, StudyDate string }
	}
	err := api.With(ctx).Get(orthanc.StudyURI(id), &study)
	if orthanc.IsNotFound(err) {
		return studyDetails{IsNotInOrthanc: true}, nil
	}
	details := studyDetails{AccessionNumber: study.MainDicomTags.AccessionNumber, StudyDate: study.MainDicomTags.StudyDate}
	if date, err := time.Parse("20060102", details.StudyDate); err == nil {
		details.StudyDate = date.Format(time.DateOnly)
	}
	return details, err
}
