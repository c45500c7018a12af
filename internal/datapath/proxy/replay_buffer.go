package proxy

import (
	"errors"
	"fmt"
	"io"
	"sync"

	"orthanc-oauth/internal/util/taskgroup"
)

// errAttemptAbandoned is returned by the body of an attempt after the next attempt has started.
var errAttemptAbandoned = errors.New("this attempt was abandoned")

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
func (b *replayBuffer) rewind() (io.ReadCloser, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.attempt++ // This abandons the current attempt, even if no other can follow.
	b.started, b.sent = false, 0
	if b.dropped {
		return nil, false
	}
	return &attemptBody{buffer: b, attempt: b.attempt}, true
}

// attemptNotStarted reports whether the current attempt has not read from the body yet.
func (b *replayBuffer) attemptNotStarted() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.started
}

// canRewind reports whether rewind would succeed, without abandoning the current attempt.
func (b *replayBuffer) canRewind() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.dropped
}

// close abandons the current attempt and frees the buffer. It reports whether the source has ended,
// with io.EOF or with an error.
func (b *replayBuffer) close() (done bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.attempt++
	b.dropBuffer()
	return b.sourceErr != nil
}

// discardSource reads the caller's body to its end, after a read of an abandoned attempt has returned.
func (b *replayBuffer) discardSource(body io.Reader) {
	b.readMu.Lock()
	defer b.readMu.Unlock()
	_, _ = io.Copy(io.Discard, body) // It ends with EOF or the deadline.
}

// sourceExhausted reports whether the caller has sent its whole body.
func (b *replayBuffer) sourceExhausted() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return errors.Is(b.sourceErr, io.EOF)
}

// fullySent reports whether the current attempt has read the whole body from the buffer or the
// source, and the buffer still holds all of it.
func (b *replayBuffer) fullySent() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return errors.Is(b.sourceErr, io.EOF) && !b.dropped && b.sent == b.buffered
}

// sourceError returns the error with which the caller's body broke off, or nil.
func (b *replayBuffer) sourceError() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.sourceErr == nil || errors.Is(b.sourceErr, io.EOF) {
		return nil
	}
	return b.sourceErr
}

// dropBuffer returns all blocks to the budget. The caller must hold t.mu.
func (b *replayBuffer) dropBuffer() {
	b.dropped = true
	b.account.returnBlocks(b.blocks, b.readAheadBlocks)
	b.blocks, b.readAheadBlocks, b.buffered = nil, 0, 0
}

// appendBytes adds p to the buffer, or drops the buffer if a limit is exceeded. Bytes that were
// read for an abandoned attempt are kept beyond the limits; they are at most one read of the
// transport (32 KiB). The caller must hold t.mu.
func (b *replayBuffer) appendBytes(p []byte, abandoned bool) {
	if b.dropped {
		return
	}
	if !abandoned && b.buffered+int64(len(p)) > b.limit {
		b.dropBuffer()
		return
	}
	for len(p) > 0 {
		use := forEarlyBytes
		switch {
		case abandoned:
			use = forBytesInFlight
		case b.buffered >= earlyBytes:
			use = forLateBytes
		}
		space := b.freeSpace(use)
		if space == nil {
			b.dropBuffer()
			return
		}
		n := copy(space, p)
		p = p[n:]
		b.buffered += int64(n)
	}
}

// freeSpace returns the unused end of the last block, and adds a block if that one is full. It
// returns nil if the budget allows no further block.
func (b *replayBuffer) freeSpace(use blockUse) []byte {
	if b.buffered == int64(len(b.blocks))*replayBlockSize {
		block := b.account.takeBlock(use)
		if block == nil {
			return nil
		}
		b.blocks = append(b.blocks, block)
		if use == forReadAhead {
			b.readAheadBlocks++
		}
	}
	return b.blocks[len(b.blocks)-1][b.buffered%replayBlockSize:]
}

// readAhead fills the buffer from the source as far as the limits allow, and reports whether the
// source has ended. It must be called before the first attempt, while no transport is reading.
func (b *replayBuffer) readAhead() (ended bool) {
	for {
		space, ended := b.readAheadSpace()
		if len(space) == 0 {
			return ended
		}
		n, err := b.source.Read(space)
		b.mu.Lock()
		b.buffered, b.sourceErr = b.buffered+int64(n), err
		b.mu.Unlock()
	}
}

func (b *replayBuffer) readAheadSpace() (space []byte, ended bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.sourceErr != nil || b.buffered >= b.limit {
		return nil, b.sourceErr != nil
	}
	space = b.freeSpace(forReadAhead)
	return space[:min(int64(len(space)), b.limit-b.buffered)], false
}

// readBuffered copies buffered bytes from offset off. If there are none and the source has not
// ended, it returns needsSource, and the attempt must read from the source.
func (b *replayBuffer) readBuffered(attempt int, off int64, p []byte) (n int, needsSource bool, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if attempt != b.attempt {
		return 0, false, errAttemptAbandoned
	}
	b.started = true
	switch {
	case off < b.buffered && !b.dropped:
		n = copy(p, b.bytesAt(off))
		b.sent += int64(n)
		return n, false, nil
	case b.sourceErr != nil:
		return 0, false, b.sourceErr
	}
	return 0, true, nil
}

// bytesAt returns the buffered bytes from offset off to the end of their block.
func (b *replayBuffer) bytesAt(off int64) []byte {
	start := off / replayBlockSize * replayBlockSize
	return b.blocks[off/replayBlockSize][off-start : min(b.buffered-start, replayBlockSize)]
}

var errBodyPanicked = errors.New("internal error while reading the request body; please report this bug: panic")

// readSource reads the next bytes from the source for an attempt, and buffers them.
func (b *replayBuffer) readSource(attempt int, p []byte) (n int, err error) {
	// This runs on the transport's goroutine, on which a panic in the host's request body would end
	// the process.
	defer func() {
		if v := recover(); v != nil {
			n, err = 0, fmt.Errorf("%w: %s", errBodyPanicked, taskgroup.DescribePanic(v))
		}
	}()
	n, err = b.source.Read(p)
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil {
		b.sourceErr = err
	}
	abandoned := attempt != b.attempt
	b.appendBytes(p[:n], abandoned)
	if abandoned {
		return 0, errAttemptAbandoned
	}
	b.sent += int64(n)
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
