package verify

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestRateLimitWaiter_OutlastsAQuotaButNotAQueryThatIsAlwaysRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w rateLimitWaiter
		retry := func(failure error, failsFor time.Duration) (time.Duration, error) {
			began := time.Now()
			err := w.retry(t.Context(), func() error {
				if time.Since(began) < failsFor {
					return failure
				}
				return nil
			}, func(int, int) {})
			return time.Since(began), err
		}
		for i, step := range []struct {
			failure        error
			failsFor, took time.Duration
			want           error
		}{
			{errRateLimit, time.Minute, 63 * time.Second, nil},
			{errNotFound, time.Hour, 0, errNotFound},
			{errUnsupported, time.Hour, 0, errUnsupported},
			{errRejected, time.Hour, 127 * time.Second, errRejected},
			{errRejected, time.Hour, 0, errRejected},
			{nil, 0, 0, nil},
			{errRejected, time.Second, time.Second, nil},
		} {
			if took, err := retry(step.failure, step.failsFor); took != step.took || !errors.Is(err, step.want) {
				t.Errorf("step %d ends with %v after %v", i, err, took)
			}
		}
	})
}
