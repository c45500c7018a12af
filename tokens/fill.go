package tokens

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/url"
	"sync/atomic"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/requestid"
	"orthanc-oauth/internal/util/taskgroup"
	"orthanc-oauth/tokens/internal/usage"
	"orthanc-oauth/tokens/provider"
)

// Provider obtains a token. Failures are *provider.Error values; others count
// as refusals without a pause of their own.
type Provider interface {
	Fetch(ctx context.Context) (provider.Response, error)
	Probe(ctx context.Context) error // reaches it, and asks for nothing
}

// credential is a Credential at work: it fills its key, for this process and
// for peers that ask. A rotated secret makes a new one.
type credential struct {
	manager  *Manager
	server   string            // for labels and logs
	identity [sha256.Size]byte // digest of what is asked for, without what proves it
	origin   *url.URL          // nil where the server's URL is not known
	tag      backend.Server    // names the origin to others
	provider Provider
	buffer   time.Duration
	repeats  time.Duration
	way      atomic.Pointer[opening] // nil where there was none, or its connection has been used
	past     *past
	served   atomic.Bool   // the backend has been told of its key
	fills    atomic.Uint64 // times the provider was asked
	budget   Budget
	tally    *usage.Tally // what the fleet has asked for, with whatever secret
	sealer
}

// fill is the backend.FillFunc of the credential.
func (c *credential) fill(ctx context.Context) (backend.Seal, error) {
	c = c.opener()
	if slow := c.reach(ctx); slow != nil {
		return nil, slow
	}
	t0, began := c.manager.clock.Now(), time.Now()
	c.fills.Add(1)
	resp, err := c.provider.Fetch(ctx)
	if e, failed := errors.AsType[*provider.Error](err); !failed || e.Sent() {
		c.tally.Asked()
	}
	if wait, ends := c.ending(resp); err == nil && ends && taskgroup.Sleep(ctx, wait) {
		return c.fill(ctx)
	}
	var g granted
	if err != nil {
		err = refusal(err, c.probe)
	} else {
		// The token can have been issued any time after its request was sent, and not
		// while the provider was being reached, or had said no to an earlier one.
		g, err = c.granted(resp, t0+max(0, resp.Sent.Sub(began)))
	}
	c.manager.metrics.acquired(c.server, c.manager.clock.Now()-t0, err)
	if err != nil {
		return nil, err
	}
	requestid.Log(ctx, c.manager.log).Info("token acquired", "event", "token_acquired", "server", c.server, "key", fingerprint(c.key),
		"expires_in", c.left(g).Round(time.Second), "assumed", resp.Assumed)
	return func(gen uint64) backend.Entry {
		stamp := backend.Stamp{Gen: gen, ID: g.id}
		return backend.Entry{Stamp: stamp, Value: c.seal(stamp, g.sealed), TTL: c.left(g), From: backend.FromIdP}
	}, nil
}

// ending reports whether the provider repeats a token that ends within a short wait. Told in whole
// seconds, so small a rest may be off by more than its margin, and 0 would get an assumed life.
func (c *credential) ending(resp provider.Response) (wait time.Duration, ends bool) {
	end, known := c.past.end(c.nameOf(resp.AccessToken.Reveal()))
	wait = end + time.Second - c.manager.clock.Now()
	return wait, known && 0 < wait && wait < 5*time.Second && (resp.Assumed || resp.Lifetime <= wait)
}

// granted is a response of the provider's that can be sealed.
type granted struct {
	sealed
	id  backend.ID
	end time.Duration // of its life, on backend.Clock
}

// granted judges a response that was asked for at t0. A token that the provider
// has sent before keeps the longer of its ends.
func (c *credential) granted(resp provider.Response, t0 time.Duration) (granted, error) {
	token := resp.AccessToken.Reveal()
	g := granted{id: c.nameOf(token), end: t0 + resp.Lifetime, sealed: sealed{
		token: token, scheme: resp.Scheme, assumed: resp.Assumed,
		life: resp.Lifetime, issued: c.manager.clock.Wall(), tally: string(c.tally.Tell()),
	}}
	if before, ok := c.past.end(g.id); ok {
		g.end, g.repeated = max(g.end, before), true
		g.life = min(g.end-t0, provider.MaxLifetime) // as if it had been granted now
	}
	g.jitter = newJitter(g.life)
	if c.left(g) <= 0 {
		// This machine may have stood still: another node is to try.
		return g, &backend.Refusal{Code: string(provider.CodeExpired), Reach: backend.NoAnswer, Err: errDead}
	}
	if n := c.size(g.sealed); n > backend.MaxValue {
		return g, &backend.Refusal{Code: string(provider.CodeValidation), Err: fmt.Errorf("sealed token of %d bytes, want at most %d", n, backend.MaxValue)}
	}
	c.past.note(g.id, g.end)
	return g, nil
}

// left is for how long the token may be handed out.
func (c *credential) left(g granted) time.Duration {
	return g.end - margin(g.life) - c.manager.clock.Now()
}

// open opens an entry, and hears what its seal tells of the fleet's requests. A tally
// that cannot be read is of another version, and no reason to refuse a token.
func (c *credential) open(e backend.Entry) (sealed, error) {
	v, err := c.sealer.open(e)
	if err == nil {
		_ = c.tally.Hear([]byte(v.tally))
	}
	return v, err
}

// read opens an entry that was just received. Reading again accepts a value
// whose age by the wall clock is absurd: two in a row mean that a clock is
// wrong, here or there.
func (c *credential) read(e backend.Entry, again bool) (*grant, error) {
	v, err := c.open(e)
	switch {
	case err != nil:
		return nil, err
	case !again && v.replayed(c.manager.clock.Wall()):
		return nil, errReplayed
	case e.Gen <= c.manager.own.Floor(c.key).Gen:
		return nil, errDeleted
	}
	// A backend cannot make a token live longer than it was granted for.
	ttl := min(e.TTL, v.life-margin(v.life))
	c.past.note(e.ID, c.manager.clock.Now()+ttl+margin(v.life))
	now := c.manager.now()
	end := now + ttl + margin(v.life)
	at := spanOf(v, end, c.buffer)
	at.soft = min(max(at.soft, end-c.repeats), at.hard)
	if c.budget.Stretch && c.asked().Near() {
		at = at.stretched(v.jitter)
	}
	if now >= at.hard {
		return nil, errDead
	}
	return &grant{
		header: new(v.scheme + " " + v.token), scheme: v.scheme, stamp: e.Stamp, origin: e.From, cred: c, base: c.manager.base,
		asked: now - e.Age, soft: at.soft, hard: at.hard, assumed: v.assumed, answers: new(answers),
	}, nil
}

// errDeleted is an entry that was deleted while it was on its way here.
var errDeleted = errors.New("token has been deleted")
