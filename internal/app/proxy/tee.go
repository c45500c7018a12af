package proxy

import (
	"errors"
	"fmt"
	"io"
	"sync"
)

// errAttemptAbandoned ends an attempt that another one has replaced.
var errAttemptAbandoned = errors.New("this attempt has been given up")

// replayBuffer hands a request's body to one attempt after the other. It keeps what has
// been read for as long as that is little; once more has gone by, it forgets all
// and there is no further attempt.
//
// A transport goes on reading a body after it returned an early answer. So:
//  1. attempt 1 waits in source.Read for the caller's next bytes;
//  2. the remote's 401 arrives, rewind makes attempt 1 a thing of the past;
//  3. attempt 2 replays what is held and then waits for attempt 1's turn to end;
//  4. the bytes arrive at attempt 1. It keeps them, whatever the limit: they are
//     lost to attempt 2 otherwise.
type replayBuffer struct {
	source  io.Reader
	limit   int64 // of what is held
	account *replayAccount
	onRead  func(n int) // bytes came from the source

	readMu sync.Mutex // held while reading from source; taken before mu

	mu              sync.Mutex // guards what follows; never held over a read
	attempt         int
	started         bool  // it has read something
	sent            int64 // bytes that it has read
	blocks          []*replayBlock
	readAheadBlocks int // of blocks
	buffered        int64
	dropped         bool  // more has gone by than is held
	sourceErr       error // how the source ended, io.EOF included
}

// rewind begins an attempt at the body's start, or reports false where that has
// been forgotten. Readers of earlier attempts fail from now on.
func (t *replayBuffer) rewind() (io.ReadCloser, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.attempt++ // in any case: nobody may go on reading for an attempt given up
	t.started, t.sent = false, 0
	if t.dropped {
		return nil, false
	}
	return &attemptBody{buffer: t, attempt: t.attempt}, true
}

// attemptNotStarted reports whether nothing has been read for the attempt under way.
func (t *replayBuffer) attemptNotStarted() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.started
}

// canRewind reports whether there could be another attempt. The one under way goes on.
func (t *replayBuffer) canRewind() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.dropped
}

// close ends the attempts, frees what is held, and reports whether the source
// has been read to its end.
func (t *replayBuffer) close() (done bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.attempt++
	t.dropBuffer()
	return t.sourceErr != nil
}

// sourceExhausted reports whether the caller has sent all of its body.
func (t *replayBuffer) sourceExhausted() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return errors.Is(t.sourceErr, io.EOF)
}

// fullySent reports whether the current attempt has read the whole body from the buffer or the
// source, and the buffer still holds all of it.
func (t *replayBuffer) fullySent() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return errors.Is(t.sourceErr, io.EOF) && !t.dropped && t.sent == t.buffered
}

// sourceError returns the error with which the caller's body broke off, if it did.
func (t *replayBuffer) sourceError() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sourceErr == nil || errors.Is(t.sourceErr, io.EOF) {
		return nil
	}
	return t.sourceErr
}

func (t *replayBuffer) dropBuffer() {
	t.dropped = true
	t.account.returnBlocks(t.blocks, t.readAheadBlocks)
	t.blocks, t.readAheadBlocks, t.buffered = nil, 0, 0
}

// appendBytes adds p to what is held. Orphans, the bytes of an attempt given up, are
// kept beyond the limits: at most one read of the transport's (32 KiB).
func (t *replayBuffer) appendBytes(p []byte, abandoned bool) {
	if t.dropped {
		return
	}
	if !abandoned && t.buffered+int64(len(p)) > t.limit {
		t.dropBuffer()
		return
	}
	for len(p) > 0 {
		use := forEarlyBytes
		switch {
		case abandoned:
			use = forBytesInFlight
		case t.buffered >= earlyBytes:
			use = forLateBytes
		}
		space := t.freeSpace(use)
		if space == nil {
			t.dropBuffer()
			return
		}
		n := copy(space, p)
		p = p[n:]
		t.buffered += int64(n)
	}
}

// freeSpace returns the unused end of the last block, and adds a block if that one is full. It
// returns nil if the budget allows no further block.
func (t *replayBuffer) freeSpace(use blockUse) []byte {
	if t.buffered == int64(len(t.blocks))*replayBlockSize {
		block := t.account.takeBlock(use)
		if block == nil {
			return nil
		}
		t.blocks = append(t.blocks, block)
		if use == forReadAhead {
			t.readAheadBlocks++
		}
	}
	return t.blocks[len(t.blocks)-1][t.buffered%replayBlockSize:]
}

// readAhead fills the buffer from the source as far as the limits allow, and reports whether the
// source has ended. It must be called before the first attempt, while no transport is reading.
func (t *replayBuffer) readAhead() (ended bool) {
	for {
		space, ended := t.readAheadSpace()
		if len(space) == 0 {
			return ended
		}
		n, err := t.source.Read(space)
		t.onRead(n)
		t.mu.Lock()
		t.buffered, t.sourceErr = t.buffered+int64(n), err
		t.mu.Unlock()
	}
}

func (t *replayBuffer) readAheadSpace() (space []byte, ended bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sourceErr != nil || t.buffered >= t.limit {
		return nil, t.sourceErr != nil
	}
	space = t.freeSpace(forReadAhead)
	return space[:min(int64(len(space)), t.limit-t.buffered)], false
}

// readBuffered copies held bytes from off; done says that there are none and the
// attempt has to read on from the source, or ends with err.
func (t *replayBuffer) readBuffered(attempt int, off int64, p []byte) (n int, needsSource bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if attempt != t.attempt {
		return 0, false, errAttemptAbandoned
	}
	t.started = true
	switch {
	case off < t.buffered && !t.dropped:
		n = copy(p, t.bytesAt(off))
		t.sent += int64(n)
		return n, false, nil
	case t.sourceErr != nil:
		return 0, false, t.sourceErr
	}
	return 0, true, nil
}

// bytesAt returns the held bytes from off to the end of their block.
func (t *replayBuffer) bytesAt(off int64) []byte {
	start := off / replayBlockSize * replayBlockSize
	return t.blocks[off/replayBlockSize][off-start : min(t.buffered-start, replayBlockSize)]
}

// readSource takes the next bytes from the source for an attempt.
func (t *replayBuffer) readSource(attempt int, p []byte) (n int, err error) {
	// This runs on the transport's goroutine, where a panic of the host's
	// request body would end the process.
	defer func() {
		if v := recover(); v != nil {
			n, err = 0, fmt.Errorf("reading the request body: panic: %v", v)
		}
	}()
	n, err = t.source.Read(p)
	t.onRead(n)
	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil {
		t.sourceErr = err
	}
	abandoned := attempt != t.attempt
	t.appendBytes(p[:n], abandoned)
	if abandoned {
		return 0, errAttemptAbandoned
	}
	t.sent += int64(n)
	return n, err
}

// attemptBody is the body of one attempt.
type attemptBody struct {
	buffer  *replayBuffer
	attempt int
	off     int64
}

// Read implements io.Reader.
func (b *attemptBody) Read(p []byte) (int, error) {
	n, needsSource, err := b.buffer.readBuffered(b.attempt, b.off, p)
	if needsSource {
		n, err = b.readFromSource(p)
	}
	b.off += int64(n)
	return n, err
}

func (b *attemptBody) readFromSource(p []byte) (int, error) {
	b.buffer.readMu.Lock()
	defer b.buffer.readMu.Unlock()
	// While this attempt waited for its turn, the one before may have added
	// bytes, or have met the end.
	if n, needsSource, err := b.buffer.readBuffered(b.attempt, b.off, p); !needsSource {
		return n, err
	}
	return b.buffer.readSource(b.attempt, p)
}

// Close implements io.Closer. The source is closed by whoever opened it.
func (b *attemptBody) Close() error { return nil }
