package redis

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// maxQueuedMessages is room for a hint and a change of every key that a node can hold.
	maxQueuedMessages = 2048
	// maxPublishAttempts is how often messages are sent over a connection that fails. The attempts
	// are publishRetryDelay apart.
	maxPublishAttempts = 3
	publishRetryDelay  = time.Second
)

// publisher sends this node's pub/sub messages in the background, in their order. The scripts cannot
// publish them, because some services, such as ElastiCache Serverless, confine a script to the hash
// slot of its keys.
//
// Publishing is best effort: an ACL may deny it, and the other nodes find the same changes with
// runResync. A failure therefore counts for neither the health state nor the circuit breaker.
type publisher struct {
	send   func(ctx context.Context, messages []string) error
	signal chan struct{} // signals that queue is not empty

	mu    sync.Mutex
	queue []string
	idle  chan struct{} // closed when all messages have been sent or given up; nil if there are none
}

func newPublisher(send func(ctx context.Context, messages []string) error) *publisher {
	return &publisher{send: send, signal: make(chan struct{}, 1)}
}

// enqueue adds a message to the end of the queue, and removes an equal one that is still waiting. It
// does not block.
func (p *publisher) enqueue(message string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue = slices.DeleteFunc(p.queue, func(queued string) bool { return queued == message })
	if len(p.queue) < maxQueuedMessages {
		p.queue = append(p.queue, message)
	}
	if p.idle == nil {
		p.idle = make(chan struct{})
	}
	taskgroup.Notify(p.signal)
}

// flush waits until the queue is empty, for at most limit.
func (p *publisher) flush(ctx context.Context, limit time.Duration) {
	p.mu.Lock()
	idle := p.idle
	p.mu.Unlock()
	if idle == nil {
		return
	}
	select {
	case <-idle:
	case <-time.After(limit):
	case <-ctx.Done():
	}
}

// run sends the queued messages until ctx ends.
func (p *publisher) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.signal:
		}
		for messages := p.takeAll(); len(messages) > 0; messages = p.takeAll() {
			p.sendWithRetries(ctx, messages)
		}
	}
}

// takeAll empties the queue and returns its messages. If there are none, it releases the callers of
// flush.
func (p *publisher) takeAll() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	messages := p.queue
	p.queue = nil
	if len(messages) == 0 && p.idle != nil {
		close(p.idle)
		p.idle = nil
	}
	return messages
}

func (p *publisher) sendWithRetries(ctx context.Context, messages []string) {
	for attempt := 1; ; attempt++ {
		err := p.send(ctx, messages)
		_, isRefused := errors.AsType[goredis.Error](err)
		if err == nil || isRefused || attempt == maxPublishAttempts || !taskgroup.Sleep(ctx, publishRetryDelay) {
			return
		}
	}
}

// publishMessages publishes messages in one round trip. A slow PUBLISH therefore occupies only one
// connection of the pool.
func (r *Redis) publishMessages(ctx context.Context, messages []string) error {
	ctx, cancel := r.withOperationTimeout(inBackground(ctx))
	defer cancel()
	return r.repeatIfConnWasClosed(ctx, func(ctx context.Context) error {
		_, err := r.client.Pipelined(ctx, func(pipe goredis.Pipeliner) error {
			for _, message := range messages {
				pipe.Publish(ctx, r.channelName(), message)
			}
			return nil
		})
		return err
	})
}
