package proxy

import "sync"

// replayBlockSize is the unit in which replay buffers grow. It is small, so that thousands of
// small uploads fit into the budget while they wait for a busy archive.
const replayBlockSize = 16 << 10

// replayBlock is one piece of a replay buffer.
type replayBlock = [replayBlockSize]byte

// earlyBytes covers the part of an upload that is sent before we see the response of an archive
// that rejects the request at its header. Between 0.6 and 1.7 MB were measured.
const earlyBytes = 3 << 20

// blockUse says what a block is needed for, which decides how much of the budget it may use.
type blockUse int

const (
	// forEarlyBytes is for the first earlyBytes of an upload. These blocks may use all that the
	// archive is allowed, so that as many uploads as possible survive an early 401.
	forEarlyBytes blockUse = iota
	// forLateBytes is for the rest of an upload, which helps only if the archive reads everything
	// before it rejects the token. These blocks are granted while the archive's uploads hold less
	// than a sixth of the budget. By default, four large uploads then hold 12 MiB instead of 32.
	forLateBytes
	// forReadAhead is for uploads that have not been sent yet. These blocks may use a third of the
	// budget, which leaves room for the uploads that are being sent.
	forReadAhead
	// forBytesInFlight is for bytes that were read for an abandoned attempt. The next attempt
	// needs them, so they are kept beyond all limits. They are at most one read of 32 KiB.
	forBytesInFlight
)

// maxUsedPerFree limits one archive if there are several: it may hold three times as much as
// remains free. One archive thus leaves a quarter of the budget to the others, however many
// archives are configured and idle.
const maxUsedPerFree = 3

// replayBudget bounds the memory of all replay buffers of a proxy.
type replayBudget struct {
	total  int64
	blocks sync.Pool

	mu     sync.Mutex // also guards the counters of all accounts
	used   int64
	shared bool // more than one archive is configured
}

func newReplayBudget(total int64) *replayBudget {
	return &replayBudget{total: total, blocks: sync.Pool{New: func() any { return new(replayBlock) }}}
}

func (b *replayBudget) setArchiveCount(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.shared = n > 1
}

// replayAccount is one archive's use of the replayBudget.
type replayAccount struct {
	budget    *replayBudget
	used      int64
	readAhead int64 // the part of used that was taken forReadAhead
}

// takeBlock returns a block, or nil if the budget does not allow another.
func (a *replayAccount) takeBlock(use blockUse) *replayBlock {
	if !a.reserveBlock(use) {
		return nil
	}
	return a.budget.blocks.Get().(*replayBlock)
}

func (a *replayAccount) reserveBlock(use blockUse) bool {
	b := a.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	used, free := a.used+replayBlockSize, b.total-b.used-replayBlockSize
	switch {
	case use == forBytesInFlight:
	case free < 0, b.shared && used > maxUsedPerFree*free:
		return false
	case use == forLateBytes && used-a.readAhead > b.total/6:
		return false
	case use == forReadAhead && a.readAhead+replayBlockSize > b.total/3:
		return false
	case use == forReadAhead:
		a.readAhead += replayBlockSize
	}
	a.used += replayBlockSize
	b.used += replayBlockSize
	return true
}

// returnBlocks gives blocks back to the budget. readAhead is how many of them were taken
// forReadAhead.
func (a *replayAccount) returnBlocks(blocks []*replayBlock, readAhead int) {
	b := a.budget
	for _, block := range blocks {
		b.blocks.Put(block)
	}
	size := int64(len(blocks)) * replayBlockSize
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used -= size
	a.used -= size
	a.readAhead -= int64(readAhead) * replayBlockSize
}
