package idptest

import (
	"net/http"
	"slices"
	"sync"
	"time"
)

// Options configures an IdP.
type Options struct {
	// Clients are the clients that may request tokens.
	Clients []Client
	// Lifetime is the lifetime of a token unless a Response overrides it. The default is an hour.
	Lifetime time.Duration
	// JWT makes tokens look like JWTs (with iat, exp and jti, unsigned) instead
	// of opaque strings.
	JWT bool
	// Profile adds rules for client assertions to those that all providers have.
	Profile AssertionProfile
	// Skew is how far this provider's wall clock is ahead. It affects the Date header, Retry-After
	// dates and the claims of a JWT.
	Skew time.Duration
}

// IdP is a scripted identity provider. It serves POST /introspect and the discovery documents set
// with Publish. Every other path is a token endpoint for the client credentials grant, so that
// tests can use the paths of real providers.
type IdP struct {
	opts Options

	mu      sync.Mutex
	clients map[string]*Client
	queue   []Response
	always  Response
	tokens  map[string]*issuedToken
	last    map[string]string // by client id: the token issued last, for Response.Repeat
	single  bool
	ledger  requestLedger

	refusedHosts []string // see RefuseHosts

	assertions        map[string]bool // the ids (jti) of the assertions received so far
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

// Script queues responses. Each of the next token requests consumes one.
func (i *IdP) Script(responses ...Response) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.queue = append(i.queue, responses...)
}

// Always sets the response to use while the queue is empty. The zero Response grants a token.
func (i *IdP) Always(response Response) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.always = response
}

// RefuseHosts makes the provider refuse the token requests from the given IP addresses, in place of those
// of the previous call. The response is that of Entra ID's Conditional Access (AADSTS53003).
func (i *IdP) RefuseHosts(hosts ...string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.refusedHosts = slices.Clone(hosts)
}

// SetSingleToken makes the provider keep only one live token per client, as some real providers do:
// each grant revokes the client's earlier tokens.
func (i *IdP) SetSingleToken(on bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.single = on
}

// ClearScript drops the responses set with Script and Always, so that the provider grants again.
// Tokens, secrets and counts are kept.
func (i *IdP) ClearScript() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.queue, i.always = nil, Response{}
}

func (i *IdP) nextResponse(host string) Response {
	i.mu.Lock()
	defer i.mu.Unlock()
	if slices.Contains(i.refusedHosts, host) {
		return Response{Kind: Refuse, Error: "invalid_grant", Body: "AADSTS53003: blocked by a policy"}
	}
	if len(i.queue) == 0 {
		return i.always
	}
	response := i.queue[0]
	i.queue = i.queue[1:]
	return response
}

// now returns the time on this provider's wall clock.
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
	recorder := &statusRecorder{ResponseWriter: w}
	w = recorder
	defer i.recordEnd(entry, recorder)
	w.Header().Set("Date", i.now().UTC().Format(http.TimeFormat))
	response := i.nextResponse(remoteHost(r))
	if response.Hold != nil {
		select {
		case <-response.Hold:
		case <-r.Context().Done():
			return
		}
	}
	if !sleepContext(r.Context(), response.Delay) {
		return
	}
	if response.Kind != Grant {
		i.recordOutcome(entry, string(response.Kind))
		i.writeFault(w, r, response)
		return
	}
	if refusal := i.refusalForRequest(req); refusal != nil {
		i.recordOutcome(entry, refusal.Error)
		writeRefusal(w, *refusal)
		return
	}
	i.issueAndWriteToken(w, entry, req, response)
}
