package proxy

import (
	"errors"
	"fmt"
	"io"
	"sync"
)

// errAttemptAbandoned is returned by the body of an attempt after the next attempt has started.
var errAttemptAbandoned = errors.New("this attempt has been given up")

// replayBuffer lets successive attempts read the same request body. It buffers the bytes that it
// reads from the caller, up to a limit. Beyond the limit it drops the whole buffer, and no further
// attempt is possible.
//
// http.Transport keeps reading a body after it has returned an early response, so two attempts can
// overlap:
//
//  1. Attempt 1 is blocked in source.Read, waiting for the caller.
//  2. The archive's 401 arrives, and rewind abandons attempt 1.
//  3. Attempt 2 replays the buffer, and then waits for readMu.
//  4. The caller's bytes arrive in attempt 1, which buffers them even beyond
//     the limit, because attempt 2 would otherwise miss them.
type replayBuffer struct {
	source  io.Reader
	limit   int64 // the maximum number of buffered bytes
	account *replayAccount
	onRead  func(n int) // called after each read from source

	readMu sync.Mutex // held while reading from source; locked before mu

	mu              sync.Mutex // guards the fields below; never held during a read
	attempt         int        // the number of the current attempt
	started         bool       // the current attempt has started reading
	sent            int64      // bytes that the current attempt has read
	blocks          []*replayBlock
	readAheadBlocks int // how many of the blocks were taken forReadAhead
	buffered        int64
	dropped         bool  // the buffer has been given up, so rewind fails
	sourceErr       error // the error that ended source, including io.EOF
}

// rewind starts a new attempt at the beginning of the body. It returns false if the buffer has been
// dropped. In both cases, the bodies of earlier attempts fail from now on.
func (t *replayBuffer) rewind() (io.ReadCloser, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.attempt++ // This abandons the current attempt, even if no other can follow.
	t.started, t.sent = false, 0
	if t.dropped {
		return nil, false
	}
	return &attemptBody{buffer: t, attempt: t.attempt}, true
}

// attemptNotStarted reports whether the current attempt has not read from the body yet.
func (t *replayBuffer) attemptNotStarted() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.started
}

// canRewind reports whether rewind would succeed, without abandoning the current attempt.
func (t *replayBuffer) canRewind() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.dropped
}

// close abandons the current attempt and frees the buffer. It reports whether the source has ended,
// with io.EOF or with an error.
func (t *replayBuffer) close() (done bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.attempt++
	t.dropBuffer()
	return t.sourceErr != nil
}

// sourceExhausted reports whether the caller has sent its whole body.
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

// sourceError returns the error with which the caller's body broke off, or nil.
func (t *replayBuffer) sourceError() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sourceErr == nil || errors.Is(t.sourceErr, io.EOF) {
		return nil
	}
	return t.sourceErr
}

// dropBuffer returns all blocks to the budget. The caller must hold t.mu.
func (t *replayBuffer) dropBuffer() {
	t.dropped = true
	t.account.returnBlocks(t.blocks, t.readAheadBlocks)
	t.blocks, t.readAheadBlocks, t.buffered = nil, 0, 0
}

// appendBytes adds p to the buffer, or drops the buffer if a limit is exceeded. Bytes that were
// read for an abandoned attempt are kept beyond the limits; they are at most one read of the
// transport (32 KiB). The caller must hold t.mu.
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

// readBuffered copies buffered bytes from offset off. If there are none and the source has not
// ended, it returns needsSource, and the attempt must read from the source.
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

// bytesAt returns the buffered bytes from offset off to the end of their block.
func (t *replayBuffer) bytesAt(off int64) []byte {
	start := off / replayBlockSize * replayBlockSize
	return t.blocks[off/replayBlockSize][off-start : min(t.buffered-start, replayBlockSize)]
}

// readSource reads the next bytes from the source for an attempt, and buffers them.
func (t *replayBuffer) readSource(attempt int, p []byte) (n int, err error) {
	// This runs on the transport's goroutine, on which a panic in the host's request body would end
	// the process.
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
	// While this attempt waited for the lock, the previous attempt may have buffered more bytes or
	// reached the end.
	if n, needsSource, err := b.buffer.readBuffered(b.attempt, b.off, p); !needsSource {
		return n, err
	}
	return b.buffer.readSource(b.attempt, p)
}

// Close implements io.Closer. It does nothing, because the HTTP server closes the source.
func (b *attemptBody) Close() error { return nil }
