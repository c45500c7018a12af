package audit

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"orthanc-oauth/internal/util/taskgroup"
)

// Queue is a log writer that never blocks its callers, even if the disk or the reader stalls. Lines
// wait in memory until one goroutine writes them. If the queue is full, new lines are dropped and
// counted.
type Queue struct {
	write      func(lines []byte, written int) (int, error) // resumes after written bytes, and returns the new total
	onFailure  func(error)
	onRecovery func(lost int)
	tasks      *taskgroup.Group
	wake       chan struct{} // signaled when a line is queued

	mu      sync.Mutex
	lines   []byte // complete lines that are waiting to be written
	written int    // bytes of the first line that a short write has already written
	lost    int    // lines dropped since the failure began
	err     error
}

// maxQueuedBytes limits the memory used while the disk is full or the reader stalls. It holds about
// 4,000 lines.
const maxQueuedBytes = 1 << 20

// retryInterval is the pause before a failed write is tried again.
const retryInterval = 5 * time.Second

// NewQueue returns a queue that writes to a stream, such as standard error, once Start is called.
func NewQueue(stream io.Writer) *Queue {
	return newQueue(func(lines []byte, written int) (int, error) {
		n, err := stream.Write(lines[written:atomicWriteLength(lines)])
		return written + n, err
	})
}

func newQueue(write func(lines []byte, written int) (int, error)) *Queue {
	return &Queue{write: write, tasks: taskgroup.New(nil), wake: make(chan struct{}, 1)}
}

// maxAtomicWrite is the largest write to a pipe that is atomic (PIPE_BUF on Linux).
const maxAtomicWrite = 4096

// atomicWriteLength returns the length of the complete lines that fit into one atomic write, or of
// the first line if that is longer. With atomic writes, another writer's output cannot land in the
// middle of a line, and exiting while the reader is behind leaves no partial line.
func atomicWriteLength(lines []byte) int {
	if len(lines) <= maxAtomicWrite {
		return len(lines)
	}
	if end := bytes.LastIndexByte(lines[:maxAtomicWrite], '\n') + 1; end > 0 {
		return end
	}
	return bytes.IndexByte(lines, '\n') + 1
}

// Start starts the writing goroutine. It calls onFailure when writing begins to fail or lines begin
// to be dropped, and onRecovery once the queue has been emptied again.
func (q *Queue) Start(onFailure func(error), onRecovery func(lost int)) {
	q.onFailure, q.onRecovery = onFailure, onRecovery
	q.tasks.Go("log", q.run)
}

// Err returns the reason why lines cannot be written, or nil.
func (q *Queue) Err() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.err
}

// closeTimeout limits how long Close waits. It is long enough for a busy disk or reader, but one
// that hangs cannot block shutdown.
const closeTimeout = 500 * time.Millisecond

// Close writes the queued lines, and waits at most until ctx is done or closeTimeout has passed.
// Later lines are not written.
func (q *Queue) Close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	return q.tasks.Close(ctx)
}

var errQueueFull = errors.New("the log destination is too slow or has stopped accepting lines")

// Write implements io.Writer: it queues one line, or counts it as lost.
func (q *Queue) Write(line []byte) (int, error) {
	q.mu.Lock()
	full := len(q.lines)+len(line) > maxQueuedBytes
	if full {
		q.lost++
	} else {
		q.lines = append(q.lines, line...)
	}
	q.mu.Unlock()
	if full {
		q.recordFailure(errQueueFull)
	}
	taskgroup.Notify(q.wake)
	return len(line), nil
}

// run writes queued lines until ctx is done, and then tries to write the remainder.
func (q *Queue) run(ctx context.Context) {
	for ctx.Err() == nil {
		if err := q.flush(); err != nil {
			q.recordFailure(err)
			taskgroup.Sleep(ctx, retryInterval)
			continue
		}
		if !q.markDrained() {
			continue
		}
		select {
		case <-q.wake:
		case <-ctx.Done():
		}
	}
	for q.hasPending() {
		if err := q.flush(); err != nil {
			q.recordFailure(err)
			return
		}
	}
}

func (q *Queue) hasPending() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.lines) > 0
}

// flush writes some or all of the queued lines. A partly written line stays in the queue in full,
// so that the next write can either complete it or, after a rotation, repeat it.
func (q *Queue) flush() error {
	q.mu.Lock()
	lines, written := q.lines, q.written // concurrent writes only append past the end of this slice
	q.mu.Unlock()
	if len(lines) == 0 {
		return nil
	}
	n, err := q.write(lines, written)
	completeBytes := bytes.LastIndexByte(lines[:n], '\n') + 1
	q.mu.Lock()
	defer q.mu.Unlock()
	q.written = n - completeBytes
	if q.lines = q.lines[completeBytes:]; len(q.lines) == 0 {
		q.lines = nil
	}
	return err
}

// recordFailure stores the reason why lines cannot be written. It calls onFailure only for the
// first error of an outage.
func (q *Queue) recordFailure(err error) {
	q.mu.Lock()
	isFirst := q.err == nil
	if isFirst || !errors.Is(err, errQueueFull) {
		q.err = err
	}
	q.mu.Unlock()
	if isFirst {
		q.onFailure(err)
	}
}

// markDrained reports whether the queue is empty. If it is, any outage has ended, and markDrained
// calls onRecovery with the number of dropped lines.
func (q *Queue) markDrained() bool {
	q.mu.Lock()
	if len(q.lines) > 0 {
		q.mu.Unlock()
		return false
	}
	lost, recovered := q.lost, q.err != nil
	q.lost, q.err = 0, nil
	q.mu.Unlock()
	if recovered {
		q.onRecovery(lost)
	}
	return true
}
