package send

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/internal/domain/orthanc"
)

// timedJob runs between two times, counted from the start of a test. An empty server stands for a script's job.
type timedJob struct {
	server   string
	from, to time.Duration
}

// jobTimetable is an Orthanc with such jobs, whose IDs are their indexes.
type jobTimetable struct {
	began time.Time
	jobs  []timedJob
}

func (o jobTimetable) Do(_ context.Context, _, url string, _ any) (*http.Response, error) {
	responses := map[string]any{}
	ids := []string{}
	all := []orthanc.Job{}
	for i, j := range o.jobs {
		status := orthanc.Job{ID: fmt.Sprint(i), State: orthanc.JobRunning, Priority: -2}
		if j.server != "" {
			status.Priority = NewOtherRuns(orthancrest.API{}, j.server, 0, nil).priority
		}
		if time.Since(o.began) >= j.to {
			status.State = "Success"
		}
		if time.Since(o.began) >= j.from {
			ids = append(ids, status.ID)
			all = append(all, status)
			responses[orthanc.JobURI(status.ID)] = status
		}
	}
	responses["/jobs"] = ids
	responses["/jobs?expand"] = all
	w := httptest.NewRecorder()
	json.NewEncoder(w).Encode(responses[url])
	return w.Result(), nil
}

func TestOtherRuns_WaitsForAKilledRunAndStopsOnlyForALiveOne(t *testing.T) {
	const s, quiet = time.Second, 30 * time.Second
	live := []timedJob{{"pacs", 0, 5 * s}, {"pacs", 6 * s, 11 * s}, {"pacs", 12 * s, 17 * s}}
	for name, c := range map[string]struct {
		jobs     []timedJob
		hasBegun bool
		wantWait time.Duration
		wantErr  error
	}{
		"an earlier run has ended":    {jobs: []timedJob{{"pacs", 0, 0}}},
		"a script with priority -2":   {jobs: []timedJob{{"", 0, 5 * s}, {"", 6 * s, 11 * s}}},
		"a run to another archive":    {jobs: []timedJob{{"other", 0, 5 * s}, {"other", 6 * s, 11 * s}}},
		"a killed run":                {jobs: live[:1], wantWait: 5*s + quiet},
		"killed while it submits":     {jobs: []timedJob{{"pacs", 0, 5 * s}, {"pacs", s, 7 * s}}, wantWait: 7*s + quiet},
		"a killed run's job is stuck": {jobs: []timedJob{{"pacs", 0, time.Hour}}, wantWait: 30*time.Minute + otherRunsInterval, wantErr: errStuckJob},
		"a live run":                  {jobs: live, wantWait: 6 * s, wantErr: errOtherRun},
		"a live run that came later":  {jobs: live, hasBegun: true, wantWait: 17*s + quiet},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			runs := NewOtherRuns(orthancrest.API{Client: jobTimetable{began, c.jobs}, Timeout: time.Minute}, "pacs", quiet, func(string) {})
			if c.hasBegun {
				runs.noteOwn("own")
			}
			hasWaited, err := runs.Await(t.Context())
			if !errors.Is(err, c.wantErr) || time.Since(began) != c.wantWait || hasWaited != (c.wantWait > 0) {
				t.Errorf("%s: the error is %v after %v", name, err, time.Since(began))
			}
		})
	}
}

func TestOtherRuns_NoticesAJobBetweenTwoCallsUnlessItIsItsOwn(t *testing.T) {
	for _, isOwn := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			site := jobTimetable{time.Now(), []timedJob{{"pacs", time.Second, 2 * time.Second}}}
			runs := NewOtherRuns(orthancrest.API{Client: site, Timeout: time.Minute}, "pacs", time.Second, func(string) {})
			runs.Await(t.Context())
			time.Sleep(time.Minute)
			if isOwn {
				runs.noteOwn("0")
			}
			if hasWaited, err := runs.Await(t.Context()); hasWaited == isOwn || err != nil {
				t.Errorf("with isOwn %v, the results are %v and %v", isOwn, hasWaited, err)
			}
		})
	}
}

func TestRun_ComparesAgainAfterAnotherRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSite{studies: 20, imagesPerStudy: 3, isUnattended: true}
		s.otherRun = func() (hasSent bool) {
			for i := range s.studies * s.imagesPerStudy {
				if image := fmt.Sprintf("%d/%d", i/3, i%3); len(s.jobTimes) == 1 && s.stored[image] == 0 {
					s.stored[image]++
					s.listedAt[image] = time.Now()
					hasSent = true
				}
			}
			return hasSent
		}
		if counts, err := s.run(t); err != nil || counts[Arrived] != s.studies || len(s.jobTimes) != 1 {
			t.Errorf("after %d jobs, the states are %v, and the error is %v", len(s.jobTimes), counts, err)
		}
	})
}
