package proxy

import (
	"errors"
	"fmt"
	"io"
	"sync"
)

// errDetached ends an attempt that another one has replaced.
var errDetached = errors.New("this attempt has been given up")

// tee hands a request's body to one attempt after the other. It keeps what has
// been read for as long as that is little; once more has gone by, it forgets all
// and there is no further attempt.
//
// A transport goes on reading a body after it returned an early answer. So:
//  1. attempt 1 waits in source.Read for the caller's next bytes;
//  2. the remote's 401 arrives, rewind makes attempt 1 a thing of the past;
//  3. attempt 2 replays what is held and then waits for attempt 1's turn to end;
//  4. the bytes arrive at attempt 1. It keeps them, whatever the limit: they are
//     lost to attempt 2 otherwise.
type tee struct {
	source  io.Reader
	limit   int64 // of what is held
	account *replayAccount
	moved   func(n int) // bytes came from the source

	turn sync.Mutex // held while reading from source; taken before mu

	mu              sync.Mutex // guards what follows; never held over a read
	attempt         int
	begun           bool  // it has read something
	sent            int64 // bytes that it has read
	blocks          []*replayBlock
	readAheadBlocks int // of blocks
	held            int64
	lost            bool  // more has gone by than is held
	end             error // how the source ended, io.EOF included
}

// rewind begins an attempt at the body's start, or reports false where that has
// been forgotten. Readers of earlier attempts fail from now on.
func (t *tee) rewind() (io.ReadCloser, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.attempt++ // in any case: nobody may go on reading for an attempt given up
	t.begun, t.sent = false, 0
	if t.lost {
		return nil, false
	}
	return &attemptBody{tee: t, attempt: t.attempt}, true
}

// waiting reports whether nothing has been read for the attempt under way.
func (t *tee) waiting() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.begun
}

// whole reports whether there could be another attempt. The one under way goes on.
func (t *tee) whole() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.lost
}

// close ends the attempts, frees what is held, and reports whether the source
// has been read to its end.
func (t *tee) close() (done bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.attempt++
	t.forget()
	return t.end != nil
}

// ended reports whether the caller has sent all of its body.
func (t *tee) ended() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return errors.Is(t.end, io.EOF)
}

// fullySent reports whether the current attempt has read the whole body from the buffer or the
// source, and the buffer still holds all of it.
func (t *tee) fullySent() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return errors.Is(t.end, io.EOF) && !t.lost && t.sent == t.held
}

// failed returns the error with which the caller's body broke off, if it did.
func (t *tee) failed() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.end == nil || errors.Is(t.end, io.EOF) {
		return nil
	}
	return t.end
}

func (t *tee) forget() {
	t.lost = true
	t.account.giveBack(t.blocks, t.readAheadBlocks)
	t.blocks, t.readAheadBlocks, t.held = nil, 0, 0
}

// keep adds p to what is held. Orphans, the bytes of an attempt given up, are
// kept beyond the limits: at most one read of the transport's (32 KiB).
func (t *tee) keep(p []byte, orphans bool) {
	if t.lost {
		return
	}
	if !orphans && t.held+int64(len(p)) > t.limit {
		t.forget()
		return
	}
	for len(p) > 0 {
		use := forEarlyBytes
		switch {
		case orphans:
			use = forBytesInFlight
		case t.held >= earlyBytes:
			use = forLateBytes
		}
		space := t.freeSpace(use)
		if space == nil {
			t.forget()
			return
		}
		n := copy(space, p)
		p = p[n:]
		t.held += int64(n)
	}
}

// freeSpace returns the unused end of the last block, and adds a block if that one is full. It
// returns nil if the budget allows no further block.
func (t *tee) freeSpace(use blockUse) []byte {
	if t.held == int64(len(t.blocks))*replayBlockSize {
		block := t.account.take(use)
		if block == nil {
			return nil
		}
		t.blocks = append(t.blocks, block)
		if use == forReadAhead {
			t.readAheadBlocks++
		}
	}
	return t.blocks[len(t.blocks)-1][t.held%replayBlockSize:]
}

// readAhead fills the buffer from the source as far as the limits allow, and reports whether the
// source has ended. It must be called before the first attempt, while no transport is reading.
func (t *tee) readAhead() (ended bool) {
	for {
		space, ended := t.readAheadSpace()
		if len(space) == 0 {
			return ended
		}
		n, err := t.source.Read(space)
		t.moved(n)
		t.mu.Lock()
		t.held, t.end = t.held+int64(n), err
		t.mu.Unlock()
	}
}

func (t *tee) readAheadSpace() (space []byte, ended bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.end != nil || t.held >= t.limit {
		return nil, t.end != nil
	}
	space = t.freeSpace(forReadAhead)
	return space[:min(int64(len(space)), t.limit-t.held)], false
}

// replay copies held bytes from off; done says that there are none and the
// attempt has to read on from the source, or ends with err.
func (t *tee) replay(attempt int, off int64, p []byte) (n int, done bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if attempt != t.attempt {
		return 0, false, errDetached
	}
	t.begun = true
	switch {
	case off < t.held && !t.lost:
		n = copy(p, t.block(off))
		t.sent += int64(n)
		return n, false, nil
	case t.end != nil:
		return 0, false, t.end
	}
	return 0, true, nil
}

// block returns the held bytes from off to the end of their block.
func (t *tee) block(off int64) []byte {
	start := off / replayBlockSize * replayBlockSize
	return t.blocks[off/replayBlockSize][off-start : min(t.held-start, replayBlockSize)]
}

// read takes the next bytes from the source for an attempt.
func (t *tee) read(attempt int, p []byte) (n int, err error) {
	// This runs on the transport's goroutine, where a panic of the host's
	// request body would end the process.
	defer func() {
		if v := recover(); v != nil {
			n, err = 0, fmt.Errorf("reading the request body: panic: %v", v)
		}
	}()
	n, err = t.source.Read(p)
	t.moved(n)
	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil {
		t.end = err
	}
	orphans := attempt != t.attempt
	t.keep(p[:n], orphans)
	if orphans {
		return 0, errDetached
	}
	t.sent += int64(n)
	return n, err
}

// attemptBody is the body of one attempt.
type attemptBody struct {
	tee     *tee
	attempt int
	off     int64
}

// Read implements io.Reader.
func (b *attemptBody) Read(p []byte) (int, error) {
	n, dry, err := b.tee.replay(b.attempt, b.off, p)
	if dry {
		n, err = b.readOn(p)
	}
	b.off += int64(n)
	return n, err
}

func (b *attemptBody) readOn(p []byte) (int, error) {
	b.tee.turn.Lock()
	defer b.tee.turn.Unlock()
	// While this attempt waited for its turn, the one before may have added
	// bytes, or have met the end.
	if n, dry, err := b.tee.replay(b.attempt, b.off, p); !dry {
		return n, err
	}
	return b.tee.read(b.attempt, p)
}

// Close implements io.Closer. The source is closed by whoever opened it.
func (b *attemptBody) Close() error { return nil }
