package redis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/taskgroup"
)

const (
	// probeInterval is how often a Redis that does not work is tried.
	probeInterval = 3 * time.Second
	// pingInterval finds a subscription whose server hung or vanished silently.
	pingInterval = 5 * time.Second
	// Between two tries to subscribe. Messages only speed things up: everything
	// they say is found by polling too.
	minResubscribeDelay = 250 * time.Millisecond
	maxResubscribeDelay = 15 * time.Second
)

// ensureRunning reports why a method must not go on, and starts listening for what
// other nodes change when the first one may.
func (r *Redis) ensureRunning(ctx context.Context) error {
	if err := r.flights.Usable(ctx); err != nil {
		return err
	}
	r.started.Do(func() {
		r.tasks.Go("listen", r.runSubscriber)
		r.tasks.Go("read", r.runReader)
		if r.credRefresher != nil {
			r.tasks.Go("credentials", r.credRefresher.run)
		}
	})
	return nil
}

// queueReads has keys read beside the caller: one that is named several times
// meanwhile is read once.
func (r *Redis) queueReads(keys ...string) {
	for _, key := range keys {
		r.readQueue.Store(key, true)
	}
	notifyNonBlocking(r.readSignal)
}

// queueKnownKeys has all keys read that this node has seen something of.
func (r *Redis) queueKnownKeys() {
	r.queueReads(slices.DeleteFunc(r.allKeys(), func(key string) bool { return r.local.Highest(key) == 0 })...)
}

// runReader takes in what others have changed, and gives back what Redis has lost. It also
// notices the end of an outage, which nothing else would while every token is fresh.
func (r *Redis) runReader(ctx context.Context) {
	tick := time.NewTicker(probeInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.health.recovered:
			r.queueKnownKeys()
		case <-tick.C:
			if key, unhealthy := r.health.lastFailedKey(); unhealthy {
				r.probeWrite(ctx, key)
			}
		case <-r.readSignal:
			// A flight that has been woken looks by itself, and no flood of messages becomes
			// one of reads.
			taskgroup.Sleep(ctx, fastPollInterval)
			r.readQueue.Range(func(key, _ any) bool {
				r.readQueue.Delete(key)
				r.syncKey(ctx, key.(string))
				return ctx.Err() == nil
			})
		}
	}
}

// syncKey reads a key that nobody has asked for yet.
func (r *Redis) syncKey(ctx context.Context, key string) {
	if v, err := r.readKey(ctx, key); err == nil {
		r.writeBackLocalEntry(ctx, key, backend.Want{}, v)
	}
	// Whether or not it brought anything: what was being replaced is so no more.
	r.local.Tell(key, backend.Change{Refused: true})
}

// probeWrite tries what a lock needs: a short-lived key, stored by a script where key lies.
func (r *Redis) probeWrite(ctx context.Context, key string) {
	if _, err := r.runScript(ctx, key, probeScript, []string{suffixProbe}); err == nil {
		r.health.recordWrite()
	}
}

// probeAnyKey is probe where no key has failed.
func (r *Redis) probeAnyKey(ctx context.Context) {
	r.probeWrite(ctx, append(r.allKeys(), "probe")[0])
}

// runSubscriber subscribes again and again.
func (r *Redis) runSubscriber(ctx context.Context) {
	for delay := minResubscribeDelay; ; delay = min(2*delay, maxResubscribeDelay) {
		began := r.clock.Now()
		err := r.subscribeAndReceive(ctx)
		if r.clock.Now()-began > maxResubscribeDelay {
			delay = minResubscribeDelay // it worked for a while
		}
		if reason := classifyError(err); reason == reasonDenied {
			r.health.countError(reason)
			delay = maxResubscribeDelay
		}
		if !taskgroup.Sleep(ctx, delay/2+rand.N(delay)) {
			return
		}
		// A subscription that ends is the first sign of an outage, and the only one until a
		// token has to be renewed.
		if ok, _, _ := r.health.currentState(); ok {
			r.probeAnyKey(ctx)
		}
	}
}

// subscribeAndReceive subscribes and hands messages on until the connection fails.
func (r *Redis) subscribeAndReceive(ctx context.Context) error {
	sub := r.client.Subscribe(ctx)
	defer func() { _ = sub.Close() }()
	// A blocked read ends with its connection only.
	defer context.AfterFunc(ctx, func() { _ = sub.Close() })()
	if err := sub.Subscribe(ctx, r.channelName()); err != nil {
		return err
	}
	for pinged := false; ; {
		msg, err := sub.ReceiveTimeout(ctx, pingInterval)
		switch {
		case err == nil:
			pinged = false
			r.handleMessage(msg)
		case !netutil.IsTimeout(err) || ctx.Err() != nil:
			return err
		case pinged:
			return errors.New("subscription: no answer to a ping")
		default:
			if err := sub.Ping(ctx); err != nil {
				return fmt.Errorf("subscription: %w", err)
			}
			pinged = true
		}
	}
}

// handleMessage takes one message in: the key that another node has changed, and that
// node; or what that node is having replaced. It has no authority.
func (r *Redis) handleMessage(msg any) {
	switch m := msg.(type) {
	case *goredis.Subscription:
		r.queueKnownKeys() // what was said before that is lost, and maybe all that Redis had
	case *goredis.Message:
		key, rest, _ := strings.Cut(m.Payload, " ")
		switch from, hint, isHint := strings.Cut(rest, " "); {
		case from == r.selfID:
		case isHint:
			r.handleRejectionHint(key, hint)
		default:
			if woken, inFlight := r.wakeups.Load(key); inFlight {
				notifyNonBlocking(woken.(chan struct{}))
			}
			if r.isConfigured(key) {
				r.queueReads(key)
			}
		}
	}
}

// handleRejectionHint passes on what another node is having replaced, unless it has been: uploads
// to the same server wait for the end of that.
func (r *Redis) handleRejectionHint(key, hint string) {
	want, err := parseHint(hint)
	if err != nil {
		r.health.countError(reasonForeign)
		return
	}
	if _, replaced := r.localEntry(key, want); r.isConfigured(key) && !replaced {
		r.local.Tell(key, backend.Change{Replacing: want})
	}
}
