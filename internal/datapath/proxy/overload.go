package proxy

import (
	"net/http"
	"sync"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// overloadPollInterval is how often a waiting transfer checks whether the host is overloaded.
	overloadPollInterval = 100 * time.Millisecond
	// tokenGrace is how long a transfer waits for a token even on an overloaded host. A working
	// identity provider answers within that time, so a burst at a cold start does not fail.
	tokenGrace = 2 * time.Second
	// slowTokenMemory is how long later transfers get no tokenGrace after one has exceeded it.
	// Otherwise Orthanc's queued jobs would each use it up, and the queue would keep growing.
	slowTokenMemory = 5 * time.Second
	// responseGrace is how long a query waits for the archive even on an overloaded host. It is
	// the default timeout of Orthanc's own client, which the plugin raises for large uploads.
	responseGrace = time.Minute
)

// overloadWatch ends a transfer's wait when the host is running out of threads. All methods do
// nothing on a nil overloadWatch, which is used for hosts that cannot be overloaded.
type overloadWatch struct {
	limiter *waitLimiter

	mu         sync.Mutex
	timer      *time.Timer
	graceUntil time.Time
	giveUp     func() // nil while stopped
}

func newOverloadWatch(limiter *waitLimiter) *overloadWatch {
	if limiter.Overloaded == nil {
		return nil
	}
	return &overloadWatch{limiter: limiter}
}

// watch calls giveUp once if the host is overloaded at any time after the grace period. It
// replaces the previous watch.
func (w *overloadWatch) watch(grace time.Duration, giveUp func()) {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.graceUntil, w.giveUp = time.Now().Add(grace), giveUp
	if w.timer == nil {
		w.timer = time.AfterFunc(grace, w.poll)
	} else {
		w.timer.Reset(grace)
	}
}

// stop ends the watch.
func (w *overloadWatch) stop() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.giveUp != nil {
		w.giveUp = nil
		w.timer.Stop()
	}
}

func (w *overloadWatch) poll() {
	defer taskgroup.Recover(w.limiter.log, "check for overload")
	overloaded := w.limiter.hostOverloaded()
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.giveUp == nil || time.Now().Before(w.graceUntil): // The watch was stopped or replaced meanwhile.
	case overloaded:
		w.giveUp()
		w.giveUp = nil
	default:
		w.timer.Reset(overloadPollInterval)
	}
}

// watchTokenWait covers the time between attempts, in which a request waits for its first token or
// for the replacement of a rejected token.
func (u *upstreamRequest) watchTokenWait() {
	if u.overload == nil {
		return
	}
	grace := tokenGrace
	if time.Now().UnixNano() < u.up.slowTokenUntil.Load() {
		grace = overloadPollInterval
	}
	if u.mayWaitForRenewal() {
		grace += tokenGrace // That wait is no longer than this, and ends with a usable token.
	}
	u.overload.watch(grace, func() {
		u.up.slowTokenUntil.Store(time.Now().Add(slowTokenMemory).UnixNano())
		p := &problem.Problem{
			Code: problem.CodeTimeout, Status: http.StatusServiceUnavailable,
			Message:   "stopped waiting for an access token, because Orthanc is running out of HTTP threads",
			SendAgain: problem.AsLastStep,
		}
		u.abort(problem.FromTokenError(u.up.Name, p.WithRemedy(hint.Do("run {command} to find out why the identity provider is slow", hint.Command{"doctor"}))))
	})
}

// mayWaitForRenewal reports whether the request may wait for a renewal before its first attempt,
// although it has a valid token.
func (u *upstreamRequest) mayWaitForRenewal() bool {
	if u.attempts > 0 || u.Repeatable() {
		return false
	}
	status := u.up.Source.Status()
	return status.Valid && status.RefreshIn == 0
}

// watchResponseWait covers one attempt, until the header of the response arrives. Only queries
// and retrievals are ended: an archive may need many minutes to store a large study.
func (u *upstreamRequest) watchResponseWait() {
	if u.overload == nil || u.transfer.operation != dicomweb.OpQuery && u.transfer.operation != dicomweb.OpRetrieve {
		u.overload.stop()
		return
	}
	u.overload.watch(responseGrace, func() {
		u.abort(timeoutProblem("the archive did not respond within a minute, and Orthanc is running out of HTTP threads", nil))
	})
}
