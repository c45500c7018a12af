// Package outage lets a long command wait for an archive that has stopped working. Queries and uploads share it.
package outage

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// MaxWait outlasts the restart of an archive, and still ends a run whose archive is gone for good.
	MaxWait    = 30 * time.Minute
	firstPause = time.Second
	maxPause   = 30 * time.Second
)

// ErrTooLong means that an outage has outlasted MaxWait, or that the archive's Retry-After would.
var ErrTooLong = errors.New("stopped, because the archive is unavailable for more than 30 minutes")

// Notify tells the operator that the command waits, or that it continues.
type Notify func(text string)

// Backoff paces the attempts during one outage after the other. It is not safe for concurrent use.
type Backoff struct {
	Notify Notify

	beganAt time.Time // It is zero while the archive works.
	pause   time.Duration
}

// Pause waits before the next attempt, for at least retryAfter. The cause is that of the last failure.
func (b *Backoff) Pause(ctx context.Context, cause string, retryAfter time.Duration) error {
	isFirst := b.beganAt.IsZero()
	if isFirst {
		b.beganAt = time.Now()
	}
	left := MaxWait - time.Since(b.beganAt)
	switch {
	case left <= 0:
		return fmt.Errorf("%w: %s", ErrTooLong, cause)
	case retryAfter > left:
		return fmt.Errorf("%w: it asks for a pause of %v", ErrTooLong, retryAfter)
	case retryAfter > maxPause, isFirst && retryAfter > 0:
		b.Notify(fmt.Sprintf("The archive is busy, and asks for a pause of %v. Waiting.", retryAfter))
	case isFirst:
		b.Notify("Waiting for the archive, and retrying for up to 30 minutes: " + cause)
	}
	b.pause = min(max(firstPause, 2*b.pause), maxPause)
	if !taskgroup.Sleep(ctx, max(b.pause, retryAfter)) {
		return ctx.Err()
	}
	return nil
}

// Reset notes that the archive works.
func (b *Backoff) Reset() {
	if !b.beganAt.IsZero() {
		b.Notify(fmt.Sprintf("Continuing after %v.", time.Since(b.beganAt).Round(time.Second)))
	}
	*b = Backoff{Notify: b.Notify}
}

// AskProxy returns what the plugin or the sidecar behind a server's route knows about the last failure of an
// operation. Without either, the results are zero.
func AskProxy(ctx context.Context, api orthancrest.API, serverRoute, operation string) (retryAfter time.Duration, isAboutImages bool) {
	var response struct{ Data upload.Refusal }
	_ = QueryProxy(ctx, api, serverRoute, upload.RefusalHeader, operation, &response)
	return time.Duration(response.Data.RetryAfterSeconds) * time.Second, response.Data.IsAboutImages
}

// QueryProxy asks the question that a header stands for. Without a proxy, it reaches the archive as a query without a match.
func QueryProxy(ctx context.Context, api orthancrest.API, serverRoute, header, value string, into any) error {
	return api.With(ctx).Call(http.MethodPost, serverRoute+"/get", map[string]any{
		"Uri": "/studies", "Arguments": map[string]string{"StudyInstanceUID": "2.25.0"},
		"HttpHeaders": map[string]string{"Accept": "application/dicom+json", header: value},
	}, into)
}
