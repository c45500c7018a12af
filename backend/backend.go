// Package backend is where a fleet keeps its tokens: the contract, and the
// backend that keeps them in this process only.
//
// A backend stores opaque, sealed bytes with a remaining lifetime and
// arbitrates who obtains new ones. It never sees a plaintext token, a secret
// or an identity provider. Every implementation passes the suite of package
// backendtest.
package backend

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"
)

// ErrMiss says that no live entry is held for a key, or none that was asked for.
var ErrMiss = errors.New("no live entry")

// ErrAlone tells a patient caller that what the nodes share cannot be reached: see Want.
var ErrAlone = errors.New("the other nodes cannot be reached")

// ErrClosed says that the backend has been closed.
var ErrClosed = errors.New("backend closed")

// IsKey reports whether s has the form of a key: 64 lower-case hexadecimal
// digits.
func IsKey(s string) bool {
	return len(s) == 64 && strings.Trim(s, "0123456789abcdef") == ""
}

// maxCodeLen is more than any code has.
const maxCodeLen = 16

// IsCode reports whether s has the form of an error code: 1 to 16 of A-Z, 0-9
// and the hyphen. A code reaches logs and answers, and whoever writes to a peer
// or to Redis may choose it.
func IsCode(s string) bool {
	return s != "" && len(s) <= maxCodeLen && strings.Trim(s, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-") == ""
}

// ID names what one acquisition brought: 128 bits, random or derived from it
// under a secret. Equal values may have equal ids.
type ID [16]byte

// NewID returns a random ID.
func NewID() ID {
	var id ID
	rand.Read(id[:]) // never fails since Go 1.24
	return id
}

// String returns the ID as 32 hexadecimal digits.
func (id ID) String() string { return hex.EncodeToString(id[:]) }

// ParseID parses what String returns.
func ParseID(s string) (ID, error) {
	var id ID
	if len(s) != hex.EncodedLen(len(id)) {
		return ID{}, fmt.Errorf("id of %d characters, want %d", len(s), hex.EncodedLen(len(id)))
	}
	if _, err := hex.Decode(id[:], []byte(s)); err != nil {
		return ID{}, fmt.Errorf("id: %w", err)
	}
	return id, nil
}

// Stamp names one acquisition and orders it among those of its key. The zero
// Stamp is older than every other.
type Stamp struct {
	Gen uint64
	ID  ID
}

// Newer reports whether s is a later acquisition than o: by generation, then by
// ID. The comparison is total, so every node picks the same winner.
func (s Stamp) Newer(o Stamp) bool { return s.Compare(o) > 0 }

// Compare returns -1, 0 or +1 as s is older than, the same as, or newer than o.
func (s Stamp) Compare(o Stamp) int {
	return cmp.Or(cmp.Compare(s.Gen, o.Gen), bytes.Compare(s.ID[:], o.ID[:]))
}

// IsZero reports whether s names no acquisition.
func (s Stamp) IsZero() bool { return s == Stamp{} }

// Origin says where an entry was found; it is told to metrics and takes no part
// in any comparison.
type Origin string

// The origins an entry can have.
const (
	FromLocal Origin = "local" // held by this process
	FromPeer  Origin = "peer"  // held or acquired by another node
	FromRedis Origin = "redis" // held in Redis, or acquired by another process and stored there
	FromIdP   Origin = "idp"   // acquired by this process just now
)

// Entry is one sealed acquisition. Value is shared, never written to.
type Entry struct {
	Stamp
	Value []byte        // sealed; at most MaxValue bytes
	TTL   time.Duration // remaining at the moment of the call; instants never cross a wire
	Age   time.Duration // since the provider was asked for it, or less; 0 where nobody knows: see Pace
	From  Origin        // where this copy came from
}

// MaxValue bounds a sealed value: a token of 64 KiB with room for what the seal adds.
const MaxValue = 66 << 10

// MaxGen bounds a generation: one acquisition a second for 34,000 years, and few
// enough digits for Redis's scripts to compare exactly. What claims more is not
// ours.
const MaxGen = 1 << 40

// Seal turns what a fill brought into an entry of generation gen, with the
// remaining life that it has at the moment of the call. It may be called again
// with another generation.
type Seal func(gen uint64) Entry

// FillFunc asks the identity provider for a token. Backend.Fill is the question of a
// caller; a FillFunc runs only where no node has an answer to it. The generation is chosen when the answer is
// here, above everything known by then, so that nothing is born dead. The id of
// what Seal returns is that of the granted bytes: a provider that repeats a token
// repeats its id. It runs on the backend's lifetime, not on a caller's. An error
// that goes to every waiter and is shared as backoff is a *Refusal; any other
// error is an internal failure and treated as a Refusal without RetryAfter.
type FillFunc func(ctx context.Context) (Seal, error)

// Second returns the fill of a node that is asked because another one got no answer from
// the provider, or one that needs a second opinion. If this node gets no token either, its
// refusal binds the whole fleet: it says ProviderDown in place of Unanswered.
func (f FillFunc) Second() FillFunc { return f.bindingFleet(true) }

// Alone returns the fill of a node that has nobody to ask for a second opinion. A lack of
// an answer says ProviderDown; what else needs one, this node asks for itself after a pause.
func (f FillFunc) Alone() FillFunc { return f.bindingFleet(false) }

func (f FillFunc) bindingFleet(secondOpinion bool) FillFunc {
	return func(ctx context.Context) (Seal, error) {
		seal, err := f(ctx)
		if r, ok := errors.AsType[*Refusal](err); ok {
			fleetWide := *r
			fleetWide.Client = r.Client && !secondOpinion
			if r.Reach == Unanswered {
				fleetWide.Reach = ProviderDown
			}
			err = &fleetWide
		}
		return seal, err
	}
}

// Resolver is how a leader fills a key that a peer asked for: by its own
// configuration. It reports false for a key this node is not configured for.
type Resolver func(key string) (FillFunc, bool)

// Change is what has become known of a key: the newest live entry, the zero Entry
// where there is none, and the floor, at or below which every entry is dead.
type Change struct {
	Entry Entry
	Floor uint64

	// Replacing is a complaint that another node is carrying out: uploads to its
	// server may wait for the end of that. It is a hint, and the zero Want where
	// there is none. Refused says that it has failed.
	Replacing Want
	Refused   bool
}

// Want is the one question that is asked of a backend: an entry newer than the
// one the caller has. The zero Want takes any.
type Want struct {
	Stale   Stamp      // what the caller has and does not want
	Refused *Rejection // a server refused it; nil for a cold or refreshing caller
	Patient bool       // what the caller has will do for a while: rather ErrAlone than a token that only this node has
	Insists bool       // an operator asks: a pause holds only if it is the provider's word
}

// Rejection says that a server refused a token, and all that an arbiter needs to
// know of it to tell a dead token from a server that refuses whatever it is sent.
type Rejection struct {
	Server    Server
	Accepted  bool // the server's last answer before was not a refusal
	Doubtful  bool // the refusal was no plain 401: it may be about the request
	Due       bool // the token is due for renewal, so that replacing it costs nothing
	Confirmed bool // Backend.Confirm has been called for this token and server
}

// Server names the origin of a server to those who share its credential: 8 bytes
// of a MAC over it. The zero Server stands for every server.
type Server [8]byte

// String returns the Server as 16 hexadecimal digits.
func (s Server) String() string { return hex.EncodeToString(s[:]) }

// Takes reports whether e is what is asked for: something newer and, for a
// complaint, other bytes. A provider may grant the refused ones again.
func (w Want) Takes(e Entry) bool {
	return e.Newer(w.Stale) && (w.Refused == nil || e.ID != w.Stale.ID)
}

// CooldownError is what a complaint is told when its server, or servers like it, have had
// their token replaced too recently, or when the provider granted the same bytes
// again: the refusal then means "not allowed" rather than "stale token". It is no
// Refusal: it says nothing about the provider and binds nobody else.
type CooldownError struct {
	By   Rejection     // whose complaint was too soon
	Left time.Duration // until the next one may be carried out
}

// Error implements error.
func (p *CooldownError) Error() string {
	return fmt.Sprintf("refused too soon after the last replacement; next in %v", p.Left.Round(time.Millisecond))
}

// Credentials is what a backend asks the process that it works for: only there are
// the secrets known.
type Credentials interface {
	// Resolve is a Resolver.
	Resolve(key string) (FillFunc, bool)

	// Vet judges a value that another process has sealed before it is held: one
	// without the credential must not displace a good entry.
	Vet(key string, e Entry) error

	// MAC authenticates fields, each of any length, under the credential of a key;
	// nil where this process does not have it.
	MAC(key string, fields ...string) []byte

	// Tell returns what those who share the credential of a key tell each other beside
	// its entries, nil for nothing, and Hear takes in what another has told. It is
	// opaque to backends, and does no harm if it is lost, late or repeated. Where all
	// that processes see of each other are entries, it travels in those alone.
	Tell(key string) []byte
	Hear(key string, told []byte)
}

// Backend keeps the newest acquisition of each key and lets at most one fill per
// key run at a time across all nodes that share it. All methods are safe for
// concurrent use. Keys are 64 lower-case hexadecimal digits.
type Backend interface {
	// Get returns the live entry of a key, or ErrMiss.
	Get(ctx context.Context, key string) (Entry, error)

	// Set stores a value as a new acquisition that replaces the one held.
	Set(ctx context.Context, key string, value []byte, ttl time.Duration) error

	// Delete raises the floor of a key to every generation seen so far, and
	// reports whether that ended a live entry. A node that has learned of the
	// floor never returns what lies at or below it, and no refresh that is under
	// way is born below it.
	Delete(ctx context.Context, key string) (existed bool, err error)

	// Exists reports whether Get would return an entry.
	Exists(ctx context.Context, key string) (bool, error)

	// Clear is Delete for every key of this backend, and touches nothing else
	// that its storage may hold.
	Clear(ctx context.Context) error

	// Fill returns an entry that want takes, running fill only where no node has
	// one. Callers wait under their own context, for at most FlightBudget; the flight
	// they wait for goes on without them, and later ones join it. The fill that runs may
	// be another node's: see Resolver. It fails with a *Refusal when the provider said no,
	// which no caller retries before RetryAfter, and for a complaint with a
	// *CooldownError when it is too soon to replace another token. Whatever comes of it,
	// what was held stays in service for whoever it serves.
	Fill(ctx context.Context, key string, want Want, fill FillFunc) (Entry, error)

	// Confirm ends the pace of a server that was given this acquisition, as a rule because
	// it took it after it had refused an older one: its next complaint need not wait.
	Confirm(ctx context.Context, key string, stamp Stamp, server Server) error

	// Watch adds a function that is told of every change of what is known about
	// a key: something newer, or a risen floor. It must not block. Of two changes
	// the second may be told first; neither entries nor floors go back.
	Watch(changed func(key string, c Change))

	// Serve makes the process take part in its fleet: with the keys that it is
	// configured for, and with what it knows of them. It is called again whenever the
	// keys have changed. A backend that is not served works for its process alone, or
	// with what is stored already.
	Serve(keys []string, credentials Credentials) error

	// Clock returns the clock that entries are aged by.
	Clock() *Clock

	// Close releases what the backend holds and waits for its goroutines, no
	// longer than ctx allows. Later calls return ErrClosed.
	Close(ctx context.Context) error
}

// Held turns the result of a backend's Get into that of its Exists.
func Held(_ Entry, err error) (bool, error) {
	if errors.Is(err, ErrMiss) {
		return false, nil
	}
	return err == nil, err
}

// FlightBudget is how long a caller of Fill waits: the 10 s within which a request
// for a token must succeed (testing.md, Available).
const FlightBudget = 10 * time.Second

// flightTimeout is how long the flight itself may take: a way to the provider that opens
// after 30 s, and an answer that comes after 60 s more, bring a token as well.
const flightTimeout = 100 * time.Second

// Refusal is the identity provider's no, or the backoff that followed one. It
// crosses wires, so it carries no text of the provider's.
type Refusal struct {
	Code       string        // what the fill reported, e.g. "AUTH-001"; opaque to backends, at most 16 bytes
	Clue       string        // to the cause, for who reads Code; of the form of one, or empty
	Reach      Reach         // for whom it speaks
	Client     bool          // it is about the client, which maybe one of the provider's instances does not know yet
	RetryAfter time.Duration // nobody asks the provider for this key before; 0: decorrelated jitter applies
	Err        error         // the cause, on the node where it happened; nil elsewhere

	// Probe looks whether the provider can be reached, without asking it for a
	// token: nil where nothing is known of the way, and on other nodes.
	Probe func(ctx context.Context) error

	// Opening says that there may be a way after all, and that it is slow: other nodes
	// are the better try, and where they fail Probe is worth waiting for.
	Opening bool

	probing bool // Ways look for the way: RetryAfter is about asking others
}

// Error implements error.
func (r *Refusal) Error() string {
	msg := "no token from the identity provider (" + r.Code + ")"
	if r.Err != nil {
		msg = r.Err.Error()
	}
	switch {
	case r.probing:
		msg += fmt.Sprintf("; tried again at least every %v", maxProbeInterval)
	case r.RetryAfter > 0:
		msg += fmt.Sprintf("; next attempt in %v", r.RetryAfter.Round(time.Millisecond))
	}
	return msg
}

// Unwrap returns the cause, if it happened on this node.
func (r *Refusal) Unwrap() error { return r.Err }
