package idptest

import (
	"net/http"
	"sync"
	"time"
)

// Options configures an IdP.
type Options struct {
	// Clients that may ask for tokens.
	Clients []Client
	// Lifetime of a token where an Answer names no other; default an hour.
	Lifetime time.Duration
	// JWT makes tokens look like JWTs (with iat, exp and jti, unsigned) instead
	// of opaque strings.
	JWT bool
	// Demands of assertions, beside those that all providers have.
	Demands Demands
	// Skew is how far this provider's wall clock is ahead: it shows in Date,
	// Retry-After dates and the claims of a JWT.
	Skew time.Duration
}

// IdP is a scripted identity provider. It answers POST /token (and every other
// path that is not /introspect, so that tests may name endpoints as real
// providers do) with the client credentials grant, POST /introspect, and GET of what it
// publishes.
type IdP struct {
	opts Options

	mu      sync.Mutex
	clients map[string]*Client
	queue   []Answer
	always  Answer
	tokens  map[string]*issuedToken
	last    map[string]string // client id -> the token issued last, for Answer.Repeat
	single  bool
	ledger  requestLedger

	assertions        map[string]bool // ids that have been seen
	document          map[string]any  // see Publish
	discoveryRequests int
}

// New returns an IdP that grants every valid request.
func New(opts Options) *IdP {
	if opts.Lifetime == 0 {
		opts.Lifetime = time.Hour
	}
	i := &IdP{
		opts:    opts,
		clients: make(map[string]*Client),
		tokens:  make(map[string]*issuedToken),
		last:    make(map[string]string),
		ledger:  newRequestLedger(),

		assertions: make(map[string]bool),
	}
	for _, c := range opts.Clients {
		i.clients[c.ID] = &c
	}
	return i
}

// Script queues answers: each of the next requests takes one.
func (i *IdP) Script(responses ...Answer) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.queue = append(i.queue, responses...)
}

// Always sets the answer of every request for which none is queued. The zero
// Answer grants.
func (i *IdP) Always(a Answer) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.always = a
}

// Single lets the provider keep one live token of each client, as some do: a grant
// ends those before.
func (i *IdP) Single(on bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.single = on
}

// Behave drops every queued answer and grants from now on. Tokens, secrets and
// counts stay.
func (i *IdP) Behave() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.queue, i.always = nil, Answer{}
}

func (i *IdP) nextResponse() Answer {
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(i.queue) == 0 {
		return i.always
	}
	a := i.queue[0]
	i.queue = i.queue[1:]
	return a
}

// now is this provider's wall clock.
func (i *IdP) now() time.Time { return time.Now().Add(i.opts.Skew) }

// ServeHTTP implements http.Handler.
func (i *IdP) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/introspect" {
		i.serveIntrospection(w, r)
		return
	}
	if isDiscoveryPath(r.URL.Path) {
		i.serveDiscovery(w)
		return
	}
	req := readTokenRequest(w, r)
	entry := i.recordArrival(remoteHost(r), req)
	defer i.recordEnd(entry)
	w.Header().Set("Date", i.now().UTC().Format(http.TimeFormat))
	a := i.nextResponse()
	if !sleepContext(r.Context(), a.Delay) {
		return
	}
	if a.Kind != Grant {
		i.recordOutcome(entry, string(a.Kind))
		i.writeFault(w, r, a)
		return
	}
	if refusal := i.validateRequest(req); refusal != nil {
		i.recordOutcome(entry, refusal.Error)
		writeRefusal(w, *refusal)
		return
	}
	i.writeGrant(w, entry, req, a)
}
