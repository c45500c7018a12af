package redis

import (
	"slices"
	"sync"

	goredis "github.com/redis/go-redis/v9"
)

// lane identifies the scripts that take turns on one connection. Each master of a cluster has its own
// lanes, so that one that hangs does not hold up the others. Operations in the background have their
// own too, because they may take longer than a transfer can wait.
type lane struct {
	master       *goredis.Client // nil if there is only one server, or if the cluster's slots are not known yet
	isBackground bool
}

// laneQueues records which lanes have a batch under way, and which calls wait for them. It is safe
// for concurrent use.
type laneQueues struct {
	mu      sync.Mutex
	waiting map[lane][]*scriptCall // has an element for each busy lane, even if no call waits
}

func newLaneQueues() *laneQueues { return &laneQueues{waiting: make(map[lane][]*scriptCall)} }

// claimOrEnqueue makes l busy and returns true if it is free. Otherwise it adds call to the queue of l.
//
// Reads come last. A new token or the renewal of a lock could otherwise wait behind hundreds of polls
// until the lock has expired, and another node would request that token again.
func (q *laneQueues) claimOrEnqueue(l lane, call *scriptCall) (claimed bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	queue, isBusy := q.waiting[l]
	if isBusy {
		position := slices.IndexFunc(queue, (*scriptCall).isRead)
		if position < 0 || call.isRead() {
			position = len(queue)
		}
		queue = slices.Insert(queue, position, call)
	}
	q.waiting[l] = queue
	return !isBusy
}

// takeBatch removes and returns at most limit calls from the front of the queue of l.
// If there are none, it frees the lane.
func (q *laneQueues) takeBatch(l lane, limit int) []*scriptCall {
	q.mu.Lock()
	defer q.mu.Unlock()
	queue := q.waiting[l]
	if len(queue) == 0 {
		delete(q.waiting, l)
		return nil
	}
	size := min(len(queue), limit)
	q.waiting[l] = queue[size:]
	return slices.Clone(queue[:size])
}

// takeAll frees l and returns all calls that were waiting for it.
func (q *laneQueues) takeAll(l lane) []*scriptCall {
	q.mu.Lock()
	defer q.mu.Unlock()
	queue := q.waiting[l]
	delete(q.waiting, l)
	return queue
}
