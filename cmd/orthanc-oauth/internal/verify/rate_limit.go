package verify

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// rateLimitRetries gives pauses from 1 s to 64 s, which outlast a quota per minute.
const rateLimitRetries = 7

// rateLimitWaiter repeats a check that the archive's rate limit may have rejected.
type rateLimitWaiter struct {
	// turn is held exclusively during the retries. The other checks then wait, because their queries
	// would use up the quota that the repeated check needs.
	turn sync.RWMutex
	// isExhausted says that the last retries were in vain. Orthanc reports a 429 as 400, so a query that
	// the archive always rejects looks the same, and each study would wait for minutes. A check that
	// is not rejected clears it.
	isExhausted atomic.Bool
}

// retry calls check, and repeats it with backoff while it is rejected. It calls onWait before each pause.
func (w *rateLimitWaiter) retry(ctx context.Context, check func() error, onWait func(attempt, attempts int)) error {
	err := func() error {
		w.turn.RLock()
		defer w.turn.RUnlock()
		return check()
	}()
	if !mayBeRateLimit(err) {
		w.isExhausted.Store(false)
		return err
	}
	w.turn.Lock()
	defer w.turn.Unlock()
	for attempt := 0; attempt < rateLimitRetries && mayBeRateLimit(err) && !w.isExhausted.Load(); attempt++ {
		onWait(attempt, rateLimitRetries)
		if !taskgroup.Sleep(ctx, time.Second<<attempt) {
			return err
		}
		err = check()
	}
	w.isExhausted.Store(mayBeRateLimit(err))
	return err
}

func mayBeRateLimit(err error) bool {
	return errors.Is(err, errRateLimit) || errors.Is(err, errRejected) && !errors.Is(err, errUnsupported)
}
