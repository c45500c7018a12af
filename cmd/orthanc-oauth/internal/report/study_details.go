package report

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"golang.org/x/sync/errgroup"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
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
	c, instance, err := c.OrthancOf(instance, isSidecar)
	if err != nil {
		return err
	}
	lookups, ctx := errgroup.WithContext(ctx)
	lookups.SetLimit(maxConcurrentLookups)
	for i := range studies {
		if s := &studies[i]; s.Study != "" && ctx.Err() == nil {
			lookups.Go(func() (err error) {
				s.studyDetails, err = fetchStudyDetails(ctx, c, instance, s.Study)
				return err
			})
		}
	}
	return lookups.Wait()
}

func fetchStudyDetails(ctx context.Context, c *apiclient.Client, instance, id string) (studyDetails, error) {
	var study struct {
		MainDicomTags struct{ AccessionNumber, StudyDate string }
	}
	err := c.CallOrthanc(ctx, http.MethodGet, instance+"/studies/"+url.PathEscape(id), nil, &study)
	if errors.Is(err, apiclient.ErrNotInOrthanc) {
		return studyDetails{IsNotInOrthanc: true}, nil
	}
	details := studyDetails{AccessionNumber: study.MainDicomTags.AccessionNumber, StudyDate: study.MainDicomTags.StudyDate}
	if date, err := time.Parse("20060102", details.StudyDate); err == nil {
		details.StudyDate = date.Format(time.DateOnly)
	}
	return details, err
}
