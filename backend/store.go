package backend

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/golang/groupcache/lru"
)

const (
	// maxKeys bounds a Store: far more credentials than one fleet has.
	maxKeys = 1024
	// MaxTTL bounds a remaining lifetime: the clamp of a token's life. A floor is
	// remembered for as long, so that it outlives whatever lies below it.
	MaxTTL = 24 * time.Hour
	// maxGenAhead is how far above the generations of sealed entries an unproven one is
	// believed. Without it a single forged floor could use up all generations, and every
	// later token would be dead on arrival. It is for Redis, where a floor is a bare
	// number; between peers a MAC proves who names it.
	maxGenAhead = 1 << 20
)

// Floor is a generation at or below which every entry of a key is dead, and for
// how long that must be remembered. The zero Floor forbids nothing.
type Floor struct {
	Gen uint64
	TTL time.Duration
}

// Store holds what one process knows of each key: its newest acquisition, its
// floor, its backoff and its paces. All of it only grows: of two entries the newer
// stamp wins, of two floors the greater. Merging is idempotent, commutative and
// associative, so messages may be lost, repeated and reordered.
type Store struct {
	clock *Clock

	// Whoever only reads shares it: the callers of a cold fleet do so all at once, and
	// would queue for it by the hundred.
	mu       sync.RWMutex
	states   map[string]*keyState
	usage    *lru.Cache // bounds records; holds the same pointers
	watchers []func(key string, c Change)
}

type keyState struct {
	entry           Entry
	expiresAt       time.Duration
	requestedAt     time.Duration // when the entry was asked for, or later
	highestGen      uint64        // generation ever seen, dead ones included
	highestEntryGen uint64        // highest generation of an entry
	floor           uint64
	floorUntil      time.Duration
	backoff         Backoff
	cooldowns       cooldownTable
}

// NewStore returns an empty Store that ages its entries by clock.
func NewStore(clock *Clock) *Store {
	s := &Store{clock: clock, states: make(map[string]*keyState), usage: lru.New(maxKeys)}
	s.usage.OnEvicted = func(key lru.Key, _ any) { delete(s.states, key.(string)) }
	return s
}

// Watch adds a function that is told of every change: see Backend.Watch.
func (s *Store) Watch(changed func(key string, c Change)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watchers = append(s.watchers, changed)
}

// update calls f with the record of key, made when missing, and the time, and tells
// the watchers afterwards if something newer or a higher floor is there.
func (s *Store) update(key string, f func(r *keyState, now time.Duration)) {
	change, watchers := s.updateUnderLock(key, f)
	for _, changed := range watchers {
		changed(key, change)
	}
}

func (s *Store) updateUnderLock(key string, f func(r *keyState, now time.Duration)) (Change, []func(string, Change)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, ok := s.states[key]
	if !ok {
		r = &keyState{}
		s.states[key] = r
	}
	s.usage.Add(key, r)
	now := s.clock.Now()
	r.dropExpired(now)
	stamp, floor := r.entry.Stamp, r.floor
	f(r, now)
	if !r.entry.Newer(stamp) && r.floor <= floor {
		return Change{}, nil
	}
	e, _ := r.liveEntry(now)
	return Change{Entry: e, Floor: r.floor}, s.watchers
}

// read calls f with what is known of key, and the time. F changes nothing.
func (s *Store) read(key string, f func(r *keyState, now time.Duration)) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r := s.states[key]
	if r == nil {
		r = &keyState{}
	}
	f(r, s.clock.Now())
}

func (r *keyState) dropExpired(now time.Duration) {
	if now >= r.floorUntil {
		r.floor = 0
	}
	if now >= r.expiresAt {
		r.entry, r.expiresAt = Entry{}, 0
	}
}

func (r *keyState) liveEntry(now time.Duration) (Entry, bool) {
	if r.entry.IsZero() || now >= r.expiresAt {
		return Entry{}, false
	}
	e := r.entry
	e.TTL, e.Age = r.expiresAt-now, min(now-r.requestedAt, MaxTTL)
	return e, true
}

// Decide answers a question with what is known here: with the live entry that want takes,
// else with why the provider must not be asked now, a *CooldownError or a *Refusal. ErrMiss says that
// somebody has to ask it.
//
// An entry is an answer at once. A no is one only after others have been looked at: they may
// hold what is wanted, or what was refused, and so tell how old that is.
func (s *Store) Decide(key string, want Want) (e Entry, err error) {
	if c := want.Refused; c != nil && c.Confirmed {
		s.Confirm(key, want.Stale, c.Server)
	}
	s.read(key, func(r *keyState, now time.Duration) {
		held, alive := r.liveEntry(now)
		if alive && want.Takes(held) {
			if e = held; e.From == FromIdP || e.From == "" {
				e.From = FromLocal // from then on
			}
			return
		}
		if alive && want.Refused != nil { // else anybody else would be given something new
			requestedAt := now
			if held.Stamp == want.Stale {
				requestedAt = r.requestedAt
			}
			if left := r.cooldowns.remaining(now, *want.Refused, requestedAt); left > 0 {
				err = &CooldownError{By: *want.Refused, Left: left}
				return
			}
		}
		backoff := r.backoff.Left(now)
		if want.Insists {
			backoff = r.backoff.ordered.activeRefusal(now)
		}
		if err = ErrMiss; backoff != nil {
			err = backoff
		}
	})
	return e, err
}

// Newer returns the live entry of key if want takes it.
func (s *Store) Newer(key string, want Want) (Entry, bool) {
	e, err := s.Decide(key, want)
	return e, err == nil
}

// Paced returns the pause that a complaint has to wait for, or nil.
func (s *Store) Paced(key string, want Want) *CooldownError {
	_, err := s.Decide(key, want)
	p, _ := errors.AsType[*CooldownError](err)
	return p
}

// Get returns the live entry of key.
func (s *Store) Get(key string) (Entry, bool) { return s.Newer(key, Want{}) }

// Highest returns the highest generation seen of key, dead ones included.
func (s *Store) Highest(key string) (gen uint64) {
	s.read(key, func(r *keyState, _ time.Duration) { gen = r.highestGen })
	return gen
}

// Saw notes a generation that another node has used.
func (s *Store) Saw(key string, gen uint64) {
	s.update(key, func(r *keyState, _ time.Duration) { r.observeGen(gen) })
}

// MaxCredible is the highest generation of key that is believed of somebody who has not
// proved to have its credential. There is always one above it.
func (s *Store) MaxCredible(key string) (gen uint64) {
	s.read(key, func(r *keyState, _ time.Duration) { gen = min(r.highestEntryGen+maxGenAhead, MaxGen-1) })
	return gen
}

// Credible reports whether a generation that somebody names without such a proof can be
// one of key's.
func (s *Store) Credible(key string, gen uint64) bool {
	return gen <= maxGenAhead || gen <= s.MaxCredible(key)
}

func (r *keyState) observeGen(gen uint64) { r.highestGen = max(r.highestGen, min(gen, MaxGen)) }

// nextGen is the generation of a new acquisition: above all that is known. It stays
// at MaxGen once it is there.
func (r *keyState) nextGen() uint64 { return min(max(r.highestGen, r.floor)+1, MaxGen) }

// Merge takes an entry in and reports whether it is now the one held. What is
// expired, oversized, of no possible generation or below the floor is refused.
func (s *Store) Merge(key string, e Entry) (held bool) {
	s.update(key, func(r *keyState, now time.Duration) { held = r.mergeEntry(e, now) })
	return held
}

func (r *keyState) mergeEntry(e Entry, now time.Duration) bool {
	if e.IsZero() || e.TTL <= 0 || e.TTL > MaxTTL || len(e.Value) > MaxValue || e.Gen > MaxGen {
		return false
	}
	r.observeGen(e.Gen)
	r.highestEntryGen = max(r.highestEntryGen, e.Gen)
	expiresAt, requestedAt := now+e.TTL, now-e.Age
	cur, alive := r.liveEntry(now)
	switch {
	case e.Gen <= r.floor || alive && cur.Newer(e.Stamp):
		return false
	case alive && e.Stamp == cur.Stamp:
		// A hop only takes from what remains, and adds nothing to the age, so the
		// larger of each is the more accurate.
		r.expiresAt, r.requestedAt = max(r.expiresAt, expiresAt), min(r.requestedAt, requestedAt)
		return true
	case alive && e.ID == cur.ID:
		expiresAt = max(r.expiresAt, expiresAt) // the same bytes granted again
	}
	r.entry, r.expiresAt, r.requestedAt = e, expiresAt, requestedAt
	if e.Age > 0 { // known
		r.backoff.Granted(requestedAt)
	}
	return true
}

// Floor returns the floor of key.
func (s *Store) Floor(key string) (f Floor) {
	s.read(key, func(r *keyState, now time.Duration) {
		if r.floor > 0 && now < r.floorUntil {
			f = Floor{Gen: r.floor, TTL: r.floorUntil - now}
		}
	})
	return f
}

// Raise takes in a floor that another node has heard of, and reports whether it
// is higher than the known one. It is remembered for the longer of both times.
func (s *Store) Raise(key string, f Floor) (higher bool) {
	if f.Gen == 0 || f.TTL <= 0 {
		return false
	}
	s.update(key, func(r *keyState, now time.Duration) {
		before := r.floor
		r.raiseFloor(min(f.Gen, MaxGen), now+min(f.TTL, MaxTTL))
		higher = r.floor > before
	})
	return higher
}

// raiseFloor takes the greater of both generations and the later of both ends: what a
// lower floor forbids is dead until that one's end, however soon the greater ends.
//
// Whoever deletes has reason to think that the provider is well again, so that it ends
// the pauses that an operator may go past, on every node that hears of the floor.
func (r *keyState) raiseFloor(gen uint64, until time.Duration) {
	if gen > r.floor {
		r.backoff.overridable = backoffPeriod{}
	}
	r.floor, r.floorUntil = max(r.floor, gen), max(r.floorUntil, until)
	r.observeGen(gen)
	if r.entry.Gen <= r.floor {
		r.entry, r.expiresAt = Entry{}, 0
	}
}

// Keys returns the keys for which there is a live entry, or a pause that a delete ends,
// in order.
func (s *Store) Keys() (out []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.clock.Now()
	for key, r := range s.states {
		if _, ok := r.liveEntry(now); ok || r.backoff.overridable.activeRefusal(now) != nil {
			out = append(out, key)
		}
	}
	slices.Sort(out)
	return out
}

// Confirm ends the pauses of a server: see Backend.Confirm.
func (s *Store) Confirm(key string, stamp Stamp, server Server) {
	s.update(key, func(r *keyState, _ time.Duration) { r.cooldowns.resetConfirmed(server, stamp) })
}

// Refused notes a refusal of this node's own fill, which began at asked, and returns
// it with the pause that follows. A client whose last token still lives was known a
// moment ago: that one of the provider's instances refuses it needs a second opinion.
func (s *Store) Refused(key string, requestedAt time.Duration, refusal *Refusal) (out *Refusal) {
	s.update(key, func(r *keyState, now time.Duration) {
		if _, alive := r.liveEntry(now); alive && refusal.Client && !r.backoff.isRepeatedRefusal(now, refusal) {
			refusal = &Refusal{Code: refusal.Code, Clue: refusal.Clue, Reach: Unanswered, Err: refusal.Err, Probe: refusal.Probe}
		}
		out = r.backoff.Refused(now, now-requestedAt, refusal)
	})
	return out
}

// AdoptRefusal notes a refusal that another node has met.
func (s *Store) AdoptRefusal(key string, refusal *Refusal) {
	s.update(key, func(r *keyState, now time.Duration) { r.backoff.Adopt(now, refusal) })
	s.Tell(key, Change{Refused: true})
}

// Tell passes a change to the watchers that the store itself keeps nothing of.
func (s *Store) Tell(key string, c Change) {
	s.mu.Lock()
	watchers := s.watchers
	s.mu.Unlock()
	for _, changed := range watchers {
		changed(key, c)
	}
}

// Reached ends the pause that began when this node could not reach the provider of key:
// now it can.
func (s *Store) Reached(key string) {
	s.update(key, func(r *keyState, _ time.Duration) { r.backoff.Reached() })
}

// Silent reports whether the provider of key has been found silent by two nodes, so
// lately that one more without an answer is no news.
func (s *Store) Silent(key string) (silent bool) {
	s.read(key, func(r *keyState, now time.Duration) { silent = now < r.backoff.providerDownUntil })
	return silent
}

// Backoff returns what is left of the pause of key, or nil.
func (s *Store) Backoff(key string) (out *Refusal) {
	s.read(key, func(r *keyState, now time.Duration) { out = r.backoff.Left(now) })
	return out
}

// Bars returns what is left of the pause that keeps want from the provider, or nil.
func (s *Store) Bars(key string, want Want) *Refusal {
	_, err := s.Decide(key, Want{Stale: Stamp{Gen: math.MaxUint64}, Insists: want.Insists}) // whatever is held
	r, _ := errors.AsType[*Refusal](err)
	return r
}

// Acquire runs fill and keeps what it returns, if Decide says that somebody has to ask.
func (s *Store) Acquire(ctx context.Context, key string, want Want, fill FillFunc) (Entry, error) {
	if e, err := s.Decide(key, want); !errors.Is(err, ErrMiss) {
		return e, err
	}
	a, err := s.AskFor(ctx, key, want, fill)
	if err != nil {
		return Entry{}, err
	}
	if e, overtaken := s.Overtaken(key, want, a); overtaken {
		return e, nil
	}
	return s.Admit(key, want, a)
}

// AcquireAlone is Acquire for a node that has nobody else to ask: it waits for a way to the
// provider that is slow to open.
func (s *Store) AcquireAlone(ctx context.Context, key string, want Want, fill FillFunc) (Entry, error) {
	for {
		e, err := s.Acquire(ctx, key, want, fill)
		if !IsOpening(err) || AsRefusal(err).Probe(ctx) != nil {
			return e, err
		}
		s.Reached(key)
	}
}

// Acquisition is what a fill brought, before it has a generation.
type Acquisition struct {
	seal        Seal
	requestedAt time.Duration // before the provider was
}

// Ask runs fill, unless a backoff runs, which it returns.
func (s *Store) Ask(ctx context.Context, key string, fill FillFunc) (Acquisition, error) {
	if r := s.Backoff(key); r != nil {
		return Acquisition{}, r
	}
	return s.AskFor(ctx, key, Want{}, fill)
}

// AskFor runs fill for a want that nothing bars, and notes a refusal as backoff.
func (s *Store) AskFor(ctx context.Context, key string, want Want, fill FillFunc) (Acquisition, error) {
	requestedAt := s.clock.Now()
	seal, err := fill(ctx)
	switch {
	case err == nil:
		return Acquisition{seal, requestedAt}, nil
	case IsShutdown(err):
		return Acquisition{}, err
	}
	refusal := AsRefusal(err)
	left := s.Refused(key, requestedAt, refusal)
	if want.Insists && refusal.RetryAfter > 0 {
		return Acquisition{}, refusal // and not the pause that it went past
	}
	return Acquisition{}, left
}

// Propose returns an acquisition as the entry that Admit would make of it, for an
// arbiter outside of this process to decide about. Nobody here sees it before.
func (s *Store) Propose(key string, want Want, a Acquisition) (e Entry) {
	s.update(key, func(r *keyState, now time.Duration) {
		r.observeGen(want.Stale.Gen)
		e = a.sealEntry(r.nextGen(), now)
	})
	return e
}

// Overtaken returns what has been asked for and granted while an acquisition took longer than
// anybody waits for it: by then the provider may have ended what comes late.
func (s *Store) Overtaken(key string, want Want, a Acquisition) (e Entry, overtaken bool) {
	s.read(key, func(r *keyState, now time.Duration) {
		var alive bool
		e, alive = r.liveEntry(now)
		overtaken = alive && now-a.requestedAt > FlightBudget && r.requestedAt > a.requestedAt && want.Takes(e)
	})
	return e, overtaken
}

// Admit gives an acquisition the next generation and takes it in. A complaint
// that was granted the refused bytes again is paced beside the entry: they live on
// for whoever takes them, under the longer of both ends.
func (s *Store) Admit(key string, want Want, a Acquisition) (Entry, error) {
	return s.AdmitAs(key, want, a, 0)
}

// AdmitAs is Admit for what another arbiter has taken in as generation gen.
func (s *Store) AdmitAs(key string, want Want, a Acquisition, gen uint64) (e Entry, err error) {
	s.update(key, func(r *keyState, now time.Duration) {
		r.observeGen(want.Stale.Gen)
		r.backoff.Succeeded()
		storedExternally := gen != 0 // and then maybe deleted
		if !storedExternally {
			gen = r.nextGen()
		}
		// Sealed under the lock: a floor that rose meanwhile would bury it.
		e = a.sealEntry(gen, now)
		r.mergeEntry(e, now)
		if !storedExternally && e.Gen <= r.floor || !e.Newer(want.Stale) {
			err = r.backoff.Refused(now, 0, AsRefusal(errGenerationsExhausted)) // or the flights would ask for ever
			return
		}
		if want.Refused == nil {
			return
		}
		r.cooldowns.recordReplacement(*want.Refused, a.requestedAt, e.Age+e.TTL, e.Gen)
		if e.ID == want.Stale.ID {
			err = &CooldownError{By: *want.Refused, Left: r.cooldowns.remaining(now, *want.Refused, a.requestedAt)}
		}
	})
	return e, err
}

// errGenerationsExhausted is an acquisition that could not be put above what it was to replace.
var errGenerationsExhausted = fmt.Errorf("no generation above %d", uint64(MaxGen))

func (a Acquisition) sealEntry(gen uint64, now time.Duration) Entry {
	e := a.seal(gen)
	e.From, e.Age = FromIdP, now-a.requestedAt
	return e
}

// Set stores value as the acquisition that follows every one seen.
func (s *Store) Set(key string, value []byte, ttl time.Duration) error {
	held := false
	s.update(key, func(r *keyState, now time.Duration) {
		held = r.mergeEntry(Entry{Stamp: Stamp{Gen: r.nextGen(), ID: NewID()}, Value: value, TTL: ttl}, now)
	})
	if !held {
		return fmt.Errorf("set %d bytes for %v: a value has at most %d bytes and lives between 0 and %v", len(value), ttl, MaxValue, MaxTTL)
	}
	return nil
}

// Delete raises the floor to the highest generation seen, and reports whether
// that ended a live entry.
func (s *Store) Delete(key string) (existed bool) {
	s.update(key, func(r *keyState, now time.Duration) {
		existed = !r.entry.IsZero()
		if r.backoff.overridable.activeRefusal(now) != nil {
			r.observeGen(r.floor + 1) // it has to rise for the others to end that pause as well
		}
		r.raiseFloor(r.highestGen, now+MaxTTL)
	})
	return existed
}
