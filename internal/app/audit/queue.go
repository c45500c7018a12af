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

// Queue is a log that holds up nobody who writes to it, whatever its disk or its reader
// does: lines wait in memory, and one goroutine writes them. Those for which there is no
// room are dropped and counted.
type Queue struct {
	write      func(lines []byte, written int) (int, error) // of which that many bytes are written already
	onFailure  func(error)
	onRecovery func(lost int)
	tasks      *taskgroup.Group
	wake       chan struct{} // holds a value when something was queued

	mu      sync.Mutex
	lines   []byte // whole lines that wait
	written int    // bytes of the first that a write which fell short has written
	lost    int    // lines, since trouble began
	err     error
}

// maxQueuedBytes bounds what waits for a disk that is full, or for a reader that does not
// read: some 4,000 lines.
const maxQueuedBytes = 1 << 20

// retryInterval is how often a log that cannot be written is tried again.
const retryInterval = 5 * time.Second

// NewQueue returns a queue for a stream, such as standard error. Start follows.
func NewQueue(stream io.Writer) *Queue {
	return newQueue(func(lines []byte, written int) (int, error) {
		n, err := stream.Write(lines[written:atomicWriteLength(lines)])
		return written + n, err
	})
}

func newQueue(write func(lines []byte, written int) (int, error)) *Queue {
	return &Queue{write: write, tasks: taskgroup.New(nil), wake: make(chan struct{}, 1)}
}

// maxAtomicWrite is what every pipe takes whole or not at all (PIPE_BUF of Linux).
const maxAtomicWrite = 4096

// atomicWriteLength returns the length of the lines to write at once. As many as a pipe takes whole:
// then nobody else's line comes into the middle of one, and the end of this process, with
// a reader that is behind, cuts none.
func atomicWriteLength(lines []byte) int {
	if len(lines) <= maxAtomicWrite {
		return len(lines)
	}
	if end := bytes.LastIndexByte(lines[:maxAtomicWrite], '\n') + 1; end > 0 {
		return end
	}
	return bytes.IndexByte(lines, '\n') + 1
}

// Start begins to write. It calls failed when that does not work, or lines are dropped,
// and restored once all that waited since is written.
func (q *Queue) Start(onFailure func(error), onRecovery func(lost int)) {
	q.onFailure, q.onRecovery = onFailure, onRecovery
	q.tasks.Go("log", q.run)
}

// Err returns why lines cannot be written, or nil.
func (q *Queue) Err() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.err
}

// closeTimeout is how long the end waits for a disk or a reader: for one that is busy, and
// not for one that hangs.
const closeTimeout = 500 * time.Millisecond

// Close writes what waits, and takes no longer than ctx allows. What comes later is not
// written.
func (q *Queue) Close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	return q.tasks.Close(ctx)
}

var errQueueFull = errors.New("it takes lines more slowly than they come, or not at all")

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
	select {
	case q.wake <- struct{}{}:
	default:
	}
	return len(line), nil
}

// run writes what is queued, until ctx ends.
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

// flush writes what waits, or a piece of it. A line that a write has cut goes on waiting
// whole: its rest is written next, or all of it where its beginning has been rotated away.
func (q *Queue) flush() error {
	q.mu.Lock()
	lines, written := q.lines, q.written // what is queued meanwhile is appended behind its end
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

// recordFailure notes why lines cannot be written, and says so when that is news.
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

// markDrained notes that all lines are written, and says after a trouble how many were not. It
// reports false where more have come meanwhile.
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
