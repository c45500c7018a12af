package verify

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/cmd/orthanc-oauth/internal/outage"
	"orthanc-oauth/internal/domain/upload"
)

const hangs = -1

// flakyArchive is an Orthanc whose archive has every study, but fails until a time.
type flakyArchive struct {
	status        int // This is Orthanc's status during the failure, or hangs.
	until         time.Time
	onlyFor       string // If it is set, only the query for this study fails.
	hasRetryAfter bool
	failed        atomic.Int64
}

func (a *flakyArchive) Do(ctx context.Context, _, _ string, body any) (*http.Response, error) {
	w := httptest.NewRecorder()
	var request struct{ Arguments, HTTPHeaders map[string]string }
	encoded, _ := json.Marshal(body)
	json.Unmarshal(encoded, &request)
	uid := request.Arguments["StudyInstanceUID"]
	switch {
	case request.HTTPHeaders[upload.RefusalHeader] != "":
		if a.hasRetryAfter {
			fmt.Fprintf(w, `{"data": {"retry_after_seconds": %d}}`, int(time.Until(a.until).Seconds()))
		}
	case !time.Now().Before(a.until), a.onlyFor != "" && uid != a.onlyFor:
		fmt.Fprintf(w, `[{"0020000D": {"Value": [%q]}}]`, uid)
	case a.status == hangs:
		<-ctx.Done()
		return nil, ctx.Err()
	default:
		a.failed.Add(1)
		w.WriteHeader(a.status)
	}
	return w.Result(), nil
}

func (a *flakyArchive) open() *archive {
	queries := newQuerier(orthancrest.API{Client: a, Timeout: 30 * time.Second}, "/get")
	queries.waitForOutages(func(string) {}, "")
	return &archive{queries: queries, sampleUIDs: func(context.Context) []string { return nil }}
}

func TestRetrier_OutlastsAnOutageOnceAQueryHasSucceeded(t *testing.T) {
	for name, c := range map[string]struct {
		archive        *flakyArchive
		lasts, maxTime time.Duration
		isDownAtStart  bool
		want           error
	}{
		"a gateway's error":     {archive: &flakyArchive{status: 500}, lasts: 20 * time.Minute, maxTime: 21 * time.Minute},
		"a gateway's 404":       {archive: &flakyArchive{status: 404}, lasts: time.Minute, maxTime: 2 * time.Minute},
		"a rate limit":          {archive: &flakyArchive{status: 400}, lasts: time.Minute, maxTime: 2 * time.Minute},
		"timeouts":              {archive: &flakyArchive{status: hangs}, lasts: 5 * time.Minute, maxTime: 6 * time.Minute},
		"an endless outage":     {archive: &flakyArchive{status: 500}, lasts: time.Hour, maxTime: 31 * time.Minute, want: outage.ErrTooLong},
		"down from the start":   {archive: &flakyArchive{status: 500}, lasts: time.Minute, maxTime: firstSuccessWait, isDownAtStart: true, want: errArchiveFailed},
		"one query that is bad": {archive: &flakyArchive{status: 500, onlyFor: "2"}, lasts: time.Hour, maxTime: 10 * time.Second, want: errArchiveFailed},
	} {
		synctest.Test(t, func(t *testing.T) {
			a := c.archive.open()
			if !c.isDownAtStart {
				a.findStudy(t.Context(), "1")
			}
			began := time.Now()
			c.archive.until = began.Add(c.lasts)
			patients, _, err := a.findStudy(t.Context(), "2")
			if !errors.Is(err, c.want) || err == nil && len(patients) != 1 || time.Since(began) > c.maxTime {
				t.Errorf("%s: %d matches and %v after %v", name, len(patients), err, time.Since(began))
			}
		})
	}
}

func TestRetrier_CanWaitOnlyForAQuotaPerMinute(t *testing.T) {
	for _, c := range []struct {
		status      int
		lasts, took time.Duration
		want        error
	}{{400, time.Minute, 61 * time.Second, nil}, {400, time.Hour, 91 * time.Second, errRateLimit}, {500, time.Minute, 0, errArchiveFailed}} {
		synctest.Test(t, func(t *testing.T) {
			flaky := &flakyArchive{status: c.status}
			a := flaky.open()
			a.queries.waitForRateLimits(func(string) {})
			a.findStudy(t.Context(), "1")
			began := time.Now()
			flaky.until = began.Add(c.lasts)
			if _, _, err := a.findStudy(t.Context(), "2"); !errors.Is(err, c.want) || time.Since(began) != c.took {
				t.Errorf("%+v: the error is %v after %v", c, err, time.Since(began))
			}
		})
	}
}

func TestRetrier_SendsNoQueryWithinARetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		flaky := &flakyArchive{status: 400, hasRetryAfter: true}
		a := flaky.open()
		a.findStudy(t.Context(), "1")
		flaky.until = time.Now().Add(10 * time.Minute)
		if _, _, err := a.findStudy(t.Context(), "2"); err != nil || flaky.failed.Load() != 1 {
			t.Errorf("the error is %v after %d rejected queries", err, flaky.failed.Load())
		}
	})
}

func TestRetrier_RepeatsOneQueryAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		flaky := &flakyArchive{status: 500}
		a := flaky.open()
		a.findStudy(t.Context(), "1")
		flaky.until = time.Now().Add(time.Minute)
		var all sync.WaitGroup
		for i := range maxConcurrentStudies {
			all.Go(func() {
				if _, _, err := a.findStudy(t.Context(), fmt.Sprint(i)); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if failed := flaky.failed.Load(); failed > 2*maxConcurrentStudies {
			t.Errorf("%d queries have failed", failed)
		}
	})
}
