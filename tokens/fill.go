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

// activeCredential is a Credential at work: it fills its key, for this process and
// for peers that ask. A rotated secret makes a new one.
type activeCredential struct {
	manager          *Manager
	server           string            // for labels and logs
	identity         [sha256.Size]byte // digest of what is asked for, without what proves it
	origin           *url.URL          // nil where the server's URL is not known
	serverID         backend.Server    // names the origin to others
	provider         Provider
	refreshBuffer    time.Duration
	repeatsUntilLeft time.Duration
	connecting       atomic.Pointer[connectAttempt] // nil where there was none, or its connection has been used
	history          *tokenHistory
	registered       atomic.Bool   // the backend has been told of its key
	fills            atomic.Uint64 // times the provider was asked
	budget           Budget
	usage            *usage.Counter // what the fleet has asked for, with whatever secret
	tokenSealer
}

// fill is the backend.FillFunc of the credential.
func (c *activeCredential) fill(ctx context.Context) (backend.Seal, error) {
	c = c.preferConnected()
	if connectErr := c.awaitProviderConnect(ctx); connectErr != nil {
		return nil, connectErr
	}
	requestedAt, began := c.manager.clock.Now(), time.Now()
	c.fills.Add(1)
	resp, err := c.provider.Fetch(ctx)
	if e, failed := errors.AsType[*provider.Error](err); !failed || e.Sent() {
		c.usage.AddRequest()
	}
	if wait, expiring := c.waitForRepeatedToken(resp); err == nil && expiring && taskgroup.Sleep(ctx, wait) {
		return c.fill(ctx)
	}
	var g fetchedToken
	if err != nil {
		err = toRefusal(err, c.probeProvider)
	} else {
		// The token can have been issued any time after its request was sent, and not
		// while the provider was being reached, or had said no to an earlier one.
		g, err = c.prepareToken(resp, requestedAt+max(0, resp.Sent.Sub(began)))
	}
	c.manager.metrics.countAcquisition(c.server, c.manager.clock.Now()-requestedAt, err)
	if err != nil {
		return nil, err
	}
	requestid.Log(ctx, c.manager.log).Info("token acquired", "event", "token_acquired", "server", c.server, "key", shortKey(c.key),
		"expires_in", c.usableFor(g).Round(time.Second), "assumed", resp.Assumed)
	return func(gen uint64) backend.Entry {
		stamp := backend.Stamp{Gen: gen, ID: g.id}
		return backend.Entry{Stamp: stamp, Value: c.seal(stamp, g.tokenPayload), TTL: c.usableFor(g), From: backend.FromIdP}
	}, nil
}

// waitForRepeatedToken reports whether the provider repeats a token that ends within a short wait. Told in whole
// seconds, so small a rest may be off by more than its margin, and 0 would get an assumed life.
func (c *activeCredential) waitForRepeatedToken(resp provider.Response) (wait time.Duration, expiring bool) {
	expiresAt, known := c.history.expiresAt(c.tokenID(resp.AccessToken.Reveal()))
	wait = expiresAt + time.Second - c.manager.clock.Now()
	return wait, known && 0 < wait && wait < 5*time.Second && (resp.Assumed || resp.Lifetime <= wait)
}

// fetchedToken is a response of the provider's that can be sealed.
type fetchedToken struct {
	tokenPayload
	id        backend.ID
	expiresAt time.Duration // of its life, on backend.Clock
}

// prepareToken judges a response that was asked for at t0. A token that the provider
// has sent before keeps the longer of its ends.
func (c *activeCredential) prepareToken(resp provider.Response, requestedAt time.Duration) (fetchedToken, error) {
	token := resp.AccessToken.Reveal()
	g := fetchedToken{id: c.tokenID(token), expiresAt: requestedAt + resp.Lifetime, tokenPayload: tokenPayload{
		token: token, scheme: resp.Scheme, assumed: resp.Assumed,
		lifetime: resp.Lifetime, issuedAt: c.manager.clock.Wall(), usage: string(c.usage.Encode()),
	}}
	if before, ok := c.history.expiresAt(g.id); ok {
		g.expiresAt, g.repeated = max(g.expiresAt, before), true
		g.lifetime = min(g.expiresAt-requestedAt, provider.MaxLifetime) // as if it had been granted now
	}
	g.jitter = newJitter(g.lifetime)
	if c.usableFor(g) <= 0 {
		// This machine may have stood still: another node is to try.
		return g, &backend.Refusal{Code: string(provider.CodeExpired), Reach: backend.NoAnswer, Err: errExpiredOnArrival}
	}
	if n := c.sealedSize(g.tokenPayload); n > backend.MaxValue {
		return g, &backend.Refusal{Code: string(provider.CodeValidation), Err: fmt.Errorf("sealed token of %d bytes, want at most %d", n, backend.MaxValue)}
	}
	c.history.recordExpiry(g.id, g.expiresAt)
	return g, nil
}

// usableFor is for how long the token may be handed out.
func (c *activeCredential) usableFor(g fetchedToken) time.Duration {
	return g.expiresAt - expiryMargin(g.lifetime) - c.manager.clock.Now()
}

// openEntry opens an entry, and hears what its seal tells of the fleet's requests. A tally
// that cannot be read is of another version, and no reason to refuse a token.
func (c *activeCredential) openEntry(e backend.Entry) (tokenPayload, error) {
	v, err := c.tokenSealer.open(e)
	if err == nil {
		_ = c.usage.Merge([]byte(v.usage))
	}
	return v, err
}

// tokenFromEntry opens an entry that was just received. Reading again accepts a value
// whose age by the wall clock is absurd: two in a row mean that a clock is
// wrong, here or there.
func (c *activeCredential) tokenFromEntry(e backend.Entry, allowOld bool) (*grantedToken, error) {
	v, err := c.openEntry(e)
	switch {
	case err != nil:
		return nil, err
	case !allowOld && v.isTooOld(c.manager.clock.Wall()):
		return nil, errReplayed
	case e.Gen <= c.manager.localStore.Floor(c.key).Gen:
		return nil, errDeleted
	}
	// A backend cannot make a token live longer than it was granted for.
	ttl := min(e.TTL, v.lifetime-expiryMargin(v.lifetime))
	c.history.recordExpiry(e.ID, c.manager.clock.Now()+ttl+expiryMargin(v.lifetime))
	now := c.manager.now()
	expiresAt := now + ttl + expiryMargin(v.lifetime)
	times := scheduleFor(v, expiresAt, c.refreshBuffer)
	times.refreshAt = min(max(times.refreshAt, expiresAt-c.repeatsUntilLeft), times.usableUntil)
	if c.budget.Stretch && c.requestUsage().Near() {
		times = times.withLateRefresh(v.jitter)
	}
	if now >= times.usableUntil {
		return nil, errExpiredOnArrival
	}
	return &grantedToken{
		header: new(v.scheme + " " + v.token), scheme: v.scheme, stamp: e.Stamp, origin: e.From, cred: c, base: c.manager.base,
		requestedAt: now - e.Age, refreshAt: times.refreshAt, usableUntil: times.usableUntil, assumed: v.assumed, acceptance: new(acceptanceState),
	}, nil
}

// errDeleted is an entry that was deleted while it was on its way here.
var errDeleted = errors.New("token has been deleted")
