package proxy

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// queryLogBurst is how many failures of a series are logged one by one.
	queryLogBurst = 3
	// queryLogInterval is how often the further failures of a series are logged as a count. A
	// series ends after an interval without a failure.
	queryLogInterval = time.Minute
)

// queryLogLimiter keeps failed queries and retrievals from flooding the log. A viewer can repeat
// them many times a second, and each caller has received its own error.
type queryLogLimiter struct {
	log   *slog.Logger
	tasks *taskgroup.Group

	mu     sync.Mutex
	series map[querySeriesKey]*querySeries // bounded by the servers, results and HTTP statuses
}

// querySeriesKey says which failures belong to one series.
type querySeriesKey struct {
	server       string
	result       problem.Result
	status       int
	remoteStatus int
}

// querySeries counts failures that follow each other.
type querySeries struct {
	logged   int  // since the series began
	unlogged int  // in the current interval
	active   bool // there was a failure in the current interval
	last     transfers.Failure
}

func newQueryLogLimiter(log *slog.Logger, tasks *taskgroup.Group) *queryLogLimiter {
	return &queryLogLimiter{log: log, tasks: tasks, series: map[querySeriesKey]*querySeries{}}
}

// allow reports whether a failure gets its own log line. Otherwise it is included in the next count.
func (l *queryLogLimiter) allow(result problem.Result, failure transfers.Failure) bool {
	key := querySeriesKey{server: failure.Server, result: result, status: failure.HTTPStatus, remoteStatus: failure.RemoteStatus}
	l.mu.Lock()
	defer l.mu.Unlock()
	series := l.series[key]
	if series == nil {
		if !l.tasks.Go("count of failed queries", func(ctx context.Context) { l.logCounts(ctx, key) }) {
			return true
		}
		series = new(querySeries)
		l.series[key] = series
	}
	series.active = true
	if series.logged < queryLogBurst {
		series.logged++
		return true
	}
	series.unlogged++
	series.last = failure
	return false
}

// logCounts logs the count of a series after each interval and at shutdown, until the series ends.
func (l *queryLogLimiter) logCounts(ctx context.Context, key querySeriesKey) {
	for ended := false; !ended; {
		closing := !taskgroup.Sleep(ctx, queryLogInterval)
		var interval querySeries
		interval, ended = l.endInterval(key, closing)
		if interval.unlogged > 0 {
			l.log.Warn("more queries or retrievals failed in the last minute; orthanc-oauth failures lists the latest",
				"server", key.server, "count", interval.unlogged, "result", string(key.result), "status", key.status,
				"remote_status", key.remoteStatus, "cause", interval.last.Cause, "hint", interval.last.Advice)
		}
	}
}

// endInterval returns the state of a series and starts its next interval, or ends the series.
func (l *queryLogLimiter) endInterval(key querySeriesKey, closing bool) (interval querySeries, ended bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	interval = *l.series[key]
	if closing || !interval.active {
		delete(l.series, key)
		return interval, true
	}
	l.series[key] = &querySeries{logged: interval.logged}
	return interval, false
}
