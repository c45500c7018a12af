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
	write    func(lines []byte, begun int) (int, error) // of which that many bytes are written already
	failed   func(error)
	restored func(lost int)
	life     *taskgroup.Group
	more     chan struct{} // holds a value when something was queued

	mu      sync.Mutex
	lines   []byte // whole lines that wait
	begun   int    // bytes of the first that a write which fell short has written
	lost    int    // lines, since trouble began
	trouble error
}

// maxQueued bounds what waits for a disk that is full, or for a reader that does not
// read: some 4,000 lines.
const maxQueued = 1 << 20

// retryEvery is how often a log that cannot be written is tried again.
const retryEvery = 5 * time.Second

// NewQueue returns a queue for a stream, such as standard error. Start follows.
func NewQueue(stream io.Writer) *Queue {
	return newQueue(func(lines []byte, begun int) (int, error) {
		n, err := stream.Write(lines[begun:piece(lines)])
		return begun + n, err
	})
}

func newQueue(write func(lines []byte, begun int) (int, error)) *Queue {
	return &Queue{write: write, life: taskgroup.New(nil), more: make(chan struct{}, 1)}
}

// maxPiece is what every pipe takes whole or not at all (PIPE_BUF of Linux).
const maxPiece = 4096

// piece returns the length of the lines to write at once. As many as a pipe takes whole:
// then nobody else's line comes into the middle of one, and the end of this process, with
// a reader that is behind, cuts none.
func piece(lines []byte) int {
	if len(lines) <= maxPiece {
		return len(lines)
	}
	if end := bytes.LastIndexByte(lines[:maxPiece], '\n') + 1; end > 0 {
		return end
	}
	return bytes.IndexByte(lines, '\n') + 1
}

// Start begins to write. It calls failed when that does not work, or lines are dropped,
// and restored once all that waited since is written.
func (q *Queue) Start(failed func(error), restored func(lost int)) {
	q.failed, q.restored = failed, restored
	q.life.Go("log", q.run)
}

// Trouble returns why lines cannot be written, or nil.
func (q *Queue) Trouble() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.trouble
}

// closeTimeout is how long the end waits for a disk or a reader: for one that is busy, and
// not for one that hangs.
const closeTimeout = 500 * time.Millisecond

// Close writes what waits, and takes no longer than ctx allows. What comes later is not
// written.
func (q *Queue) Close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	return q.life.Close(ctx)
}

var errBehind = errors.New("it takes lines more slowly than they come, or not at all")

// Write implements io.Writer: it queues one line, or counts it as lost.
func (q *Queue) Write(line []byte) (int, error) {
	q.mu.Lock()
	full := len(q.lines)+len(line) > maxQueued
	if full {
		q.lost++
	} else {
		q.lines = append(q.lines, line...)
	}
	q.mu.Unlock()
	if full {
		q.fails(errBehind)
	}
	select {
	case q.more <- struct{}{}:
	default:
	}
	return len(line), nil
}

// run writes what is queued, until ctx ends.
func (q *Queue) run(ctx context.Context) {
	for ctx.Err() == nil {
		if err := q.flush(); err != nil {
			q.fails(err)
			taskgroup.Sleep(ctx, retryEvery)
			continue
		}
		if !q.works() {
			continue
		}
		select {
		case <-q.more:
		case <-ctx.Done():
		}
	}
	for q.waits() {
		if err := q.flush(); err != nil {
			q.fails(err)
			return
		}
	}
}

func (q *Queue) waits() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.lines) > 0
}

// flush writes what waits, or a piece of it. A line that a write has cut goes on waiting
// whole: its rest is written next, or all of it where its beginning has been rotated away.
func (q *Queue) flush() error {
	q.mu.Lock()
	lines, begun := q.lines, q.begun // what is queued meanwhile is appended behind its end
	q.mu.Unlock()
	if len(lines) == 0 {
		return nil
	}
	n, err := q.write(lines, begun)
	whole := bytes.LastIndexByte(lines[:n], '\n') + 1
	q.mu.Lock()
	defer q.mu.Unlock()
	q.begun = n - whole
	if q.lines = q.lines[whole:]; len(q.lines) == 0 {
		q.lines = nil
	}
	return err
}

// fails notes why lines cannot be written, and says so when that is news.
func (q *Queue) fails(err error) {
	q.mu.Lock()
	news := q.trouble == nil
	if news || !errors.Is(err, errBehind) {
		q.trouble = err
	}
	q.mu.Unlock()
	if news {
		q.failed(err)
	}
}

// works notes that all lines are written, and says after a trouble how many were not. It
// reports false where more have come meanwhile.
func (q *Queue) works() bool {
	q.mu.Lock()
	if len(q.lines) > 0 {
		q.mu.Unlock()
		return false
	}
	lost, mended := q.lost, q.trouble != nil
	q.lost, q.trouble = 0, nil
	q.mu.Unlock()
	if mended {
		q.restored(lost)
	}
	return true
}
