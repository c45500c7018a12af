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
	// probeEvery is how often a Redis that does not work is tried.
	probeEvery = 3 * time.Second
	// pingEvery finds a subscription whose server hung or vanished silently.
	pingEvery = 5 * time.Second
	// Between two tries to subscribe. Messages only speed things up: everything
	// they say is found by polling too.
	minResubscribe = 250 * time.Millisecond
	maxResubscribe = 15 * time.Second
)

// usable reports why a method must not go on, and starts listening for what
// other nodes change when the first one may.
func (r *Redis) usable(ctx context.Context) error {
	if err := r.flights.Usable(ctx); err != nil {
		return err
	}
	r.started.Do(func() {
		r.life.Go("listen", r.listen)
		r.life.Go("read", r.read)
		if r.keeper != nil {
			r.life.Go("credentials", r.keeper.keep)
		}
	})
	return nil
}

// readBehind has keys read beside the caller: one that is named several times
// meanwhile is read once.
func (r *Redis) readBehind(keys ...string) {
	for _, key := range keys {
		r.unread.Store(key, true)
	}
	signal(r.reading)
}

// readSeen has all keys read that this node has seen something of.
func (r *Redis) readSeen() {
	r.readBehind(slices.DeleteFunc(r.keys(), func(key string) bool { return r.local.Highest(key) == 0 })...)
}

// read takes in what others have changed, and gives back what Redis has lost. It also
// notices the end of an outage, which nothing else would while every token is fresh.
func (r *Redis) read(ctx context.Context) {
	tick := time.NewTicker(probeEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.health.back:
			r.readSeen()
		case <-tick.C:
			if key, yes := r.health.ailing(); yes {
				r.probe(ctx, key)
			}
		case <-r.reading:
			// A flight that has been woken looks by itself, and no flood of messages becomes
			// one of reads.
			taskgroup.Sleep(ctx, fastPoll)
			r.unread.Range(func(key, _ any) bool {
				r.unread.Delete(key)
				r.readOne(ctx, key.(string))
				return ctx.Err() == nil
			})
		}
	}
}

// readOne reads a key that nobody has asked for yet.
func (r *Redis) readOne(ctx context.Context, key string) {
	if v, err := r.look(ctx, key); err == nil {
		r.offer(ctx, key, backend.Want{}, v)
	}
	// Whether or not it brought anything: what was being replaced is so no more.
	r.local.Tell(key, backend.Change{Refused: true})
}

// probe tries what a lock needs: a short-lived key, stored by a script where key lies.
func (r *Redis) probe(ctx context.Context, key string) {
	if _, err := r.run(ctx, key, probe, []string{ofProbe}); err == nil {
		r.health.stored()
	}
}

// probeAny is probe where no key has failed.
func (r *Redis) probeAny(ctx context.Context) {
	r.probe(ctx, append(r.keys(), "probe")[0])
}

// listen subscribes again and again.
func (r *Redis) listen(ctx context.Context) {
	for pause := minResubscribe; ; pause = min(2*pause, maxResubscribe) {
		began := r.clock.Now()
		err := r.listenOnce(ctx)
		if r.clock.Now()-began > maxResubscribe {
			pause = minResubscribe // it worked for a while
		}
		if reason := classify(err); reason == reasonDenied {
			r.health.count(reason)
			pause = maxResubscribe
		}
		if !taskgroup.Sleep(ctx, pause/2+rand.N(pause)) {
			return
		}
		// A subscription that ends is the first sign of an outage, and the only one until a
		// token has to be renewed.
		if ok, _, _ := r.health.state(); ok {
			r.probeAny(ctx)
		}
	}
}

// listenOnce subscribes and hands messages on until the connection fails.
func (r *Redis) listenOnce(ctx context.Context) error {
	sub := r.client.Subscribe(ctx)
	defer func() { _ = sub.Close() }()
	// A blocked read ends with its connection only.
	defer context.AfterFunc(ctx, func() { _ = sub.Close() })()
	if err := sub.Subscribe(ctx, r.channel()); err != nil {
		return err
	}
	for pinged := false; ; {
		msg, err := sub.ReceiveTimeout(ctx, pingEvery)
		switch {
		case err == nil:
			pinged = false
			r.hear(msg)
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

// hear takes one message in: the key that another node has changed, and that
// node; or what that node is having replaced. It has no authority.
func (r *Redis) hear(msg any) {
	switch m := msg.(type) {
	case *goredis.Subscription:
		r.readSeen() // what was said before that is lost, and maybe all that Redis had
	case *goredis.Message:
		key, rest, _ := strings.Cut(m.Payload, " ")
		switch from, hint, isHint := strings.Cut(rest, " "); {
		case from == r.self:
		case isHint:
			r.heed(key, hint)
		default:
			if woken, flies := r.waiting.Load(key); flies {
				signal(woken.(chan struct{}))
			}
			if r.uses(key) {
				r.readBehind(key)
			}
		}
	}
}

// heed passes on what another node is having replaced, unless it has been: uploads
// to the same server wait for the end of that.
func (r *Redis) heed(key, hint string) {
	want, err := parseHint(hint)
	if err != nil {
		r.health.count(reasonForeign)
		return
	}
	if _, replaced := r.held(key, want); r.uses(key) && !replaced {
		r.local.Tell(key, backend.Change{Replacing: want})
	}
}
