package gossip

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/cluster"
)

// MinVersion and Version are the protocol versions that this code speaks. Every
// request names one: the highest that both ends understand.
const (
	MinVersion = 1
	Version    = 1
)

// versionFor returns the version to speak with a peer, and false where the two
// have none in common.
func versionFor(m cluster.Member) (int, bool) {
	v := min(Version, int(m.Meta.ProtocolMax))
	return v, v >= MinVersion && v >= int(m.Meta.ProtocolMin)
}

// supportsVersion reports whether this code understands a request's version.
func supportsVersion(header string) bool {
	v, err := strconv.Atoi(header)
	return err == nil && v >= MinVersion && v <= Version
}

// The operations a peer can ask for. Each is a POST to the path of its name.
const (
	opLead    = "/lead"    // obtain something newer than a stamp
	opPeek    = "/peek"    // tell what you hold; note my intent, if I have one
	opWait    = "/wait"    // tell how your own flight is doing
	opPush    = "/push"    // fetch what is new from me
	opConfirm = "/confirm" // a server took the replacement it was given
	opPing    = "/ping"    // are you there
)

// The headers that fields travel in; bodies are sealed values as they are.
const (
	hVersion       = "Oauth-Version"
	hKey           = "Oauth-Key"
	hStale         = "Oauth-Stale"
	hSuspects      = "Oauth-Suspects"
	hIntent        = "Oauth-Intent"
	hIntents       = "Oauth-Intents"
	hStatus        = "Oauth-Answer"
	hStamp         = "Oauth-Stamp"
	hTTL           = "Oauth-Ttl-Ms"
	hAge           = "Oauth-Age-Ms"
	hRejection     = "Oauth-Refused"
	hFloor         = "Oauth-Floor"
	hHighest       = "Oauth-Highest" // generation that a node has seen, of dead tokens too
	hCooldown      = "Oauth-Pause-Ms"
	hCode          = "Oauth-Code"
	hHintCode      = "Oauth-Clue"
	hReach         = "Oauth-Reach"
	hSecondOpinion = "Oauth-Second" // a node has asked the provider and had no answer
	hRetry         = "Oauth-Retry-Ms"
	hNonce         = "Oauth-Nonce"
	hUsage         = "Oauth-Told"
	hRequestID     = "Oauth-Request" // the transfer that this is for; see package requestid
	hMAC           = "Oauth-Mac"
)

// peerStatus is what a peer says to a request. The first three must never be
// confused: pending means ask again, refused goes to every waiter, leaving and
// unknown mean the next node.
type peerStatus string

const (
	statusToken     peerStatus = "token"
	statusPending   peerStatus = "pending"
	statusRefused   peerStatus = "refused"
	statusLeaving   peerStatus = "leaving"
	statusUnknown   peerStatus = "unknown"
	statusNone      peerStatus = "none"
	statusPeeking   peerStatus = "peeking"
	statusWaiting   peerStatus = "waiting"
	statusAcquiring peerStatus = "acquiring"
	statusCooldown  peerStatus = "paced"
	statusDone      peerStatus = "done"
)

// Bounds of what a peer may send (protocol.md, Requests between nodes).
const (
	maxBody = 96 << 10
	maxIDs  = 64 // suspects or intents in one message
)

var errMalformed = errors.New("malformed message")

func formatStamp(s backend.Stamp) string {
	return strconv.FormatUint(s.Gen, 10) + "." + s.ID.String()
}

func parseStamp(s string) (backend.Stamp, error) {
	if s == "" {
		return backend.Stamp{}, nil
	}
	gen, id, ok := strings.Cut(s, ".")
	if !ok {
		return backend.Stamp{}, fmt.Errorf("%w: stamp", errMalformed)
	}
	g, err := parseGen(gen)
	if err != nil {
		return backend.Stamp{}, err
	}
	i, err := backend.ParseID(id)
	if err != nil {
		return backend.Stamp{}, fmt.Errorf("%w: %w", errMalformed, err)
	}
	return backend.Stamp{Gen: g, ID: i}, nil
}

func parseGen(s string) (uint64, error) {
	g, err := strconv.ParseUint(s, 10, 64)
	if err != nil || g > backend.MaxGen {
		return 0, fmt.Errorf("%w: generation", errMalformed)
	}
	return g, nil
}

// wantHeader is the header of a request that asks for something newer.
func wantHeader(want backend.Want) http.Header {
	h := http.Header{}
	h.Set(hStale, formatStamp(want.Stale))
	if want.Refused != nil {
		h.Set(hRejection, formatRejection(*want.Refused))
	}
	return h
}

func readWant(h http.Header) (want backend.Want, err error) {
	if want.Stale, err = parseStamp(h.Get(hStale)); err != nil {
		return want, err
	}
	if text := h.Get(hRejection); text != "" {
		want.Refused, err = parseRejection(text)
	}
	return want, err
}

// A complaint is the server and a letter for each thing that is true of it.
const (
	flagAccepted  = 'a'
	flagConfirmed = 'c'
	flagAmbiguous = 'd'
	flagDue       = 'r' // for renewal
)

func formatRejection(c backend.Rejection) string {
	text := []byte(c.Server.String() + ":")
	for _, f := range []struct {
		yes    bool
		letter byte
	}{{c.Accepted, flagAccepted}, {c.Confirmed, flagConfirmed}, {c.Doubtful, flagAmbiguous}, {c.Due, flagDue}} {
		if f.yes {
			text = append(text, f.letter)
		}
	}
	return string(text)
}

// parseRejection passes over letters that it does not know.
func parseRejection(s string) (*backend.Rejection, error) {
	server, letters, ok := strings.Cut(s, ":")
	c := &backend.Rejection{}
	if n, err := hex.Decode(c.Server[:], []byte(server[:min(len(server), 2*len(c.Server))])); err != nil || !ok || n != len(c.Server) || len(server) != 2*n {
		return nil, fmt.Errorf("%w: complaint", errMalformed)
	}
	for _, l := range []byte(letters) {
		switch l {
		case flagAccepted:
			c.Accepted = true
		case flagConfirmed:
			c.Confirmed = true
		case flagAmbiguous:
			c.Doubtful = true
		case flagDue:
			c.Due = true
		}
	}
	return c, nil
}

func setFloor(h http.Header, f backend.Floor) {
	if f.Gen > 0 {
		h.Set(hFloor, strconv.FormatUint(f.Gen, 10)+":"+formatMillis(f.TTL))
	}
}

// readFloor reads the floor of a message, the zero Floor if it carries none. It is
// not aged on its way: remembered a little longer it does no harm.
func readFloor(h http.Header) (f backend.Floor, err error) {
	text := h.Get(hFloor)
	if text == "" {
		return f, nil
	}
	gen, ms, _ := strings.Cut(text, ":")
	if f.Gen, err = parseGen(gen); err != nil {
		return f, err
	}
	f.TTL, err = parseMillis(ms)
	return f, err
}

func setCooldown(h http.Header, p *backend.CooldownError) { h.Set(hCooldown, formatMillis(p.Left)) }

// readCooldown reads how long a complaint has to wait. The answer may be that to
// another complaint, which has joined the same flight: to this one it is its own.
func readCooldown(h http.Header, want backend.Want) error {
	left, err := parseMillis(h.Get(hCooldown))
	if err != nil || want.Refused == nil {
		return fmt.Errorf("%w: pause", errMalformed)
	}
	return &backend.CooldownError{By: *want.Refused, Left: left}
}

// formatMillis rounds down: a remaining lifetime may only shrink on its way, and
// an age that is too young is safe.
func formatMillis(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

// parseMillis accepts what a duration of at most a day can be.
func parseMillis(s string) (time.Duration, error) {
	ms, err := strconv.ParseUint(s, 10, 32)
	if d := time.Duration(ms) * time.Millisecond; err == nil && d <= backend.MaxTTL {
		return d, nil
	}
	return 0, fmt.Errorf("%w: duration", errMalformed)
}

func setEntry(h http.Header, e backend.Entry) {
	h.Set(hStamp, formatStamp(e.Stamp))
	h.Set(hTTL, formatMillis(e.TTL))
	h.Set(hAge, formatMillis(e.Age))
}

// readEntry reads the entry of a message, the zero Entry if it carries none.
func readEntry(h http.Header, value []byte) (backend.Entry, error) {
	if h.Get(hStamp) == "" {
		return backend.Entry{}, nil
	}
	stamp, err := parseStamp(h.Get(hStamp))
	if err != nil {
		return backend.Entry{}, err
	}
	ttl, err := parseMillis(h.Get(hTTL))
	if err != nil {
		return backend.Entry{}, err
	}
	age, err := parseMillis(cmp.Or(h.Get(hAge), "0")) // the sender may not know it
	if err != nil {
		return backend.Entry{}, err
	}
	if len(value) > backend.MaxValue {
		return backend.Entry{}, fmt.Errorf("%w: value too large", errMalformed)
	}
	return backend.Entry{Stamp: stamp, Value: value, TTL: ttl, Age: age}, nil
}

func setRefusal(h http.Header, r *backend.Refusal) {
	h.Set(hCode, r.Code)
	h.Set(hRetry, formatMillis(r.RetryAfter))
	if r.Clue != "" {
		h.Set(hHintCode, r.Clue)
	}
	if r.Reach != backend.ProviderRefused {
		h.Set(hReach, strconv.Itoa(int(r.Reach)))
	}
}

// readRefusal reads the refusal of a message, nil if it carries none. The cause
// stays on the node where it happened.
func readRefusal(h http.Header) (*backend.Refusal, error) {
	code := h.Get(hCode)
	if code == "" {
		return nil, nil //nolint:nilnil // no refusal is a normal answer
	}
	if !backend.IsCode(code) {
		return nil, fmt.Errorf("%w: code", errMalformed)
	}
	after, err := parseMillis(h.Get(hRetry))
	if err != nil {
		return nil, err
	}
	reach, err := strconv.ParseUint(cmp.Or(h.Get(hReach), "0"), 10, 8)
	if err != nil || backend.Reach(reach) > backend.ProviderDown {
		return nil, fmt.Errorf("%w: reach", errMalformed)
	}
	hintCode := h.Get(hHintCode)
	if !backend.IsCode(hintCode) {
		hintCode = ""
	}
	return &backend.Refusal{Code: code, Clue: hintCode, Reach: backend.Reach(reach), RetryAfter: min(after, backend.MaxRetryAfter)}, nil
}

// splitList splits a bounded, comma-separated list; the empty string has none.
func splitList(s string) []string {
	if s == "" {
		return nil
	}
	parts := strings.SplitN(s, ",", maxIDs+1)
	return parts[:min(len(parts), maxIDs)]
}
