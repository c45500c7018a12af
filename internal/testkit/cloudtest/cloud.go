// Package cloudtest answers as the services do from which a machine of Azure's or Google's
// gets its identity, and as Google's token endpoints. None of them can be had here. Each
// keeps to the documented format, refuses what the real one refuses, and misbehaves when
// told to.
package cloudtest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"time"
)

// Cloud is all of these services in one handler, each at its own path. It is safe for
// concurrent use once it serves; its fields are set before.
type Cloud struct {
	Life time.Duration // of a token; an hour when 0

	// Azure.
	Assigned       []string // user-assigned identities, by client id, object id or resource id
	IdentityHeader string   // what App Service demands
	ArcFile        string   // what the Arc agent names in its challenge
	ArcKey         string   // and what is in it; an agent without a key challenges nobody
	ExpiresOn      string   // one of ExpiresOn; seconds when empty

	// Google.
	Accounts  map[string]Account // by e-mail address
	Refresh   string             // the refresh token that is known
	Subject   string             // the token of another provider that the pool trusts
	NoAccount bool               // the machine has no service account

	mu      sync.Mutex
	faults  []Fault
	calls   []string
	granted map[string]issuedToken
	count   int
}

// ExpiresOn are the layouts in which a service of Azure's has written expires_on: those of App
// Service on Windows and on Linux (Azure/azure-sdk-for-python, pull request 9480), and what MSAL
// for Go reads (apps/internal/oauth/ops/accesstokens, UnmarshalJSON).
var ExpiresOn = []string{
	"", "1/2/2006 3:04:05 PM -07:00", "01/02/2006 15:04:05 -07:00", "01/02/2006 15:04:05", time.DateTime, time.RFC3339Nano,
}

type issuedToken struct {
	token     string
	scope     string
	expiresAt time.Time
}

// Fault misbehaves in the place of the next answer. One that returns false has only
// held it up.
type Fault func(w http.ResponseWriter, r *http.Request) (answered bool)

// Refuse answers with a status and nothing else.
func Refuse(status int) Fault { return Say(status, "") }

// Say answers with a status and a body, which is HTML where it looks so.
func Say(status int, body string) Fault {
	return func(w http.ResponseWriter, _ *http.Request) bool {
		w.WriteHeader(status)
		fmt.Fprint(w, body)
		return true
	}
}

// Throttle answers 429, with Retry-After where a time is given.
func Throttle(after time.Duration) Fault {
	return func(w http.ResponseWriter, _ *http.Request) bool {
		if after > 0 {
			w.Header().Set("Retry-After", strconv.Itoa(int(after.Seconds())))
		}
		w.WriteHeader(http.StatusTooManyRequests)
		return true
	}
}

// Redirect sends the caller elsewhere.
func Redirect(to string) Fault {
	return func(w http.ResponseWriter, r *http.Request) bool {
		http.Redirect(w, r, to, http.StatusFound)
		return true
	}
}

// Slow holds the answer up.
func Slow(d time.Duration) Fault {
	return func(_ http.ResponseWriter, r *http.Request) bool {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-r.Context().Done():
		}
		return false
	}
}

type retypedKey struct{}

// Retype writes numbers where strings are due, and strings where numbers are.
func Retype(_ http.ResponseWriter, r *http.Request) bool {
	*r = *r.WithContext(context.WithValue(r.Context(), retypedKey{}, true))
	return false
}

// Next has the next answers go wrong, one fault each; nil is none.
func (c *Cloud) Next(faults ...Fault) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.faults = append(c.faults, faults...)
}

// Calls returns the requests so far, by method and path.
func (c *Cloud) Calls() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return append([]string(nil), c.calls...)
}

// ServeHTTP implements http.Handler.
func (c *Cloud) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	c.calls = append(c.calls, r.Method+" "+r.URL.Path)
	var fault Fault
	if len(c.faults) > 0 {
		fault, c.faults = c.faults[0], c.faults[1:]
	}
	c.mu.Unlock()
	if fault != nil && fault(w, r) {
		return
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /metadata/identity/oauth2/token", c.serveAzureMetadata)
	mux.HandleFunc("GET /msi/token", c.serveAppService)
	mux.HandleFunc("GET /computeMetadata/v1/instance/service-accounts/{account}/token", c.serveComputeMetadata)
	mux.HandleFunc("POST /token", c.serveGoogleToken)
	mux.HandleFunc("POST /v1/token", c.serveTokenExchange)
	mux.HandleFunc("POST /v1/projects/-/serviceAccounts/{account}", c.serveImpersonation)
	mux.ServeHTTP(w, r)
}

// Transport leads to the cloud whatever address is dialled, over real connections.
func (c *Cloud) Transport(srv *httptest.Server) *http.Transport {
	return &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, srv.Listener.Addr().String())
	}}
}

// RoundTrip implements http.RoundTripper without a connection, for virtual time.
func (c *Cloud) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	c.ServeHTTP(w, r)
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return w.Result(), nil
}

func (c *Cloud) tokenLifetime() time.Duration { return cmp.Or(c.Life, time.Hour) }

// neverRepeat is how long before its end a token is replaced where none is repeated.
const neverRepeat time.Duration = math.MaxInt64

// issueToken returns the token of who. Metadata services send the same one until some time before
// its end.
func (c *Cloud) issueToken(principal, scope string, renewBefore time.Duration) issuedToken {
	c.mu.Lock()
	defer c.mu.Unlock()
	if g, ok := c.granted[principal]; ok && time.Until(g.expiresAt) > renewBefore {
		return g
	}
	c.count++
	g := issuedToken{token: fmt.Sprintf("token-%d-of-%s", c.count, principal), scope: scope, expiresAt: time.Now().Add(c.tokenLifetime())}
	if c.granted == nil {
		c.granted = make(map[string]issuedToken)
	}
	c.granted[principal] = g
	return g
}

// Granted reports whether a token is one of the cloud's and has not ended.
func (c *Cloud) Granted(token string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, g := range c.granted {
		if g.token == token {
			return time.Now().Before(g.expiresAt)
		}
	}
	return false
}

// secondsLeft is for how many seconds the token is good.
func (g issuedToken) secondsLeft() int {
	return int(time.Until(g.expiresAt).Round(time.Second).Seconds())
}

// writeJSON writes JSON, with numbers and strings exchanged where Retype has said so.
func writeJSON(w http.ResponseWriter, r *http.Request, status int, fields map[string]any) {
	if r.Context().Value(retypedKey{}) != nil {
		for name, value := range fields {
			switch v := value.(type) {
			case int:
				fields[name] = strconv.Itoa(v)
			case string:
				if n, err := strconv.Atoi(v); err == nil {
					fields[name] = n
				}
			}
		}
	}
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(fields) // the client may be gone
}
