package proxy

import (
	"io"
	"net/http/httptest"
	"sync"
	"testing"
	"time"
)

// slowBody blocks in its first read. Like the body of a scanned upload, it is not safe for concurrent use.
type slowBody struct {
	isReading, mayReturn chan struct{}
	reads                int
	hasReturned          bool
	hasOverlapped        bool
}

func (b *slowBody) Read([]byte) (int, error) {
	if b.reads++; b.reads > 1 {
		b.hasOverlapped = !b.hasReturned
		return 0, io.EOF
	}
	close(b.isReading)
	<-b.mayReturn
	b.hasReturned = true
	return 1, nil
}

// flushHook is a connection that reports when its response is flushed.
type flushHook struct {
	*httptest.ResponseRecorder
	onFlush func()
}

func (flushHook) SetReadDeadline(time.Time) error { return nil }
func (w flushHook) Flush()                        { w.onFlush() }

func TestDrainUpload_WaitsForTheReadOfAnAbandonedAttempt(t *testing.T) {
	body := &slowBody{isReading: make(chan struct{}), mayReturn: make(chan struct{})}
	buffer := &replayBuffer{source: body, account: &replayAccount{budget: newReplayBudget(1 << 20)}}
	attempt, _ := buffer.rewind()
	var transport sync.WaitGroup
	transport.Go(func() { _, _ = attempt.Read(make([]byte, 1)) })
	<-body.isReading
	(&transfer{upload: buffer}).drainUpload(flushHook{httptest.NewRecorder(), func() { close(body.mayReturn) }}, body)
	transport.Wait()
	if body.hasOverlapped || body.reads != 2 {
		t.Errorf("the body was read %d times, and two reads overlapped: %v", body.reads, body.hasOverlapped)
	}
}
