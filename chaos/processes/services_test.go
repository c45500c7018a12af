//go:build chaos

package processes

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/internal/testkit/idptest"
)

// externalServices are the servers outside the fleet: for each key, a provider and archives behind
// gates that check tokens. A ledger records which node acquired and presented which token at what
// time.
type externalServices struct {
	timeline *history.Timeline
	keys     []string
	idps     map[string]*idptest.IdP
	gates    map[string]*[archivesPerKey]archiveGate
	issuer   *restartableServer
	archive  [archivesPerKey]*restartableServer

	mu            sync.Mutex
	ledger        *history.Book
	denials       []*history.Denial
	tokenRequests int                              // number of token requests received
	latest        map[history.Holder]time.Duration // when each client's last request began
}

// archivesPerKey is how many archives accept the tokens of each key. Each has its own origin.
const archivesPerKey = 2

// archiveGate checks the tokens for one archive of a key.
type archiveGate struct {
	*idptest.Gate
	name string     // the server's name in the nodes' configuration
	busy sync.Mutex // held by a fault of this gate
}

// archiveSuffixes are appended to a key's name to form the names of its archives.
var archiveSuffixes = [archivesPerKey]string{"", "-other"}

// tokenLifetimes gives each key its lifetime. Two keys are renewed many times during a run, and one
// hardly ever.
var tokenLifetimes = map[string]time.Duration{"brief": 20 * time.Second, "short": time.Minute, "long": 20 * time.Minute}

func newExternalServices(ctx context.Context, t *history.Timeline, where netLocation, conf *tls.Config, client idptest.Client) (*externalServices, error) {
	e := &externalServices{
		timeline: t, keys: []string{"brief", "short", "long"},
		idps: map[string]*idptest.IdP{}, gates: map[string]*[archivesPerKey]archiveGate{}, ledger: history.NewBook(t),
		latest: map[history.Holder]time.Duration{},
	}
	nothing := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "[]") })
	for _, key := range e.keys {
		e.idps[key] = idptest.New(idptest.Options{Clients: []idptest.Client{client}, Lifetime: tokenLifetimes[key]})
		e.gates[key] = new([archivesPerKey]archiveGate)
		for i, suffix := range archiveSuffixes {
			gate := &e.gates[key][i]
			gate.name = key + suffix
			gate.Gate = idptest.NewGate(idptest.GateConfig{State: e.idps[key].State, Handler: nothing})
		}
	}
	e.issuer = &restartableServer{location: where, tls: conf, handler: http.HandlerFunc(e.serveToken)}
	if err := e.issuer.start(ctx); err != nil {
		return nil, err
	}
	for i := range archivesPerKey {
		guard := func(w http.ResponseWriter, r *http.Request) { e.serveArchive(i, w, r) }
		e.archive[i] = &restartableServer{location: where, tls: conf, handler: http.HandlerFunc(guard)}
		if err := e.archive[i].start(ctx); err != nil {
			return nil, err
		}
	}
	return e, nil
}

func (e *externalServices) close() {
	e.issuer.stop()
	for _, a := range e.archive {
		if a != nil {
			a.stop()
		}
	}
}

// requestingNode identifies the requesting node by its address. That works only with namespaces; otherwise
// it returns -1.
func (e *externalServices) requestingNode(r *http.Request) int {
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	last, ok := strings.CutPrefix(host, subnet)
	n, err := strconv.Atoi(last)
	if !ok || err != nil {
		return -1
	}
	return n - 10
}

// serveToken serves POST /token/{key} and records the result in the ledger.
func (e *externalServices) serveToken(w http.ResponseWriter, r *http.Request) {
	key := strings.TrimPrefix(r.URL.Path, "/token/")
	idp := e.idps[key]
	if idp == nil {
		http.NotFound(w, r)
		return
	}
	g := &history.Grant{Key: key, Node: e.requestingNode(r), Life: tokenLifetimes[key], Arrived: e.timeline.Now()}
	e.mu.Lock()
	e.tokenRequests++
	e.mu.Unlock()
	tee := &teeWriter{ResponseWriter: w}
	defer func() { e.recordTokenResponse(g, tee) }() // The call is deferred because a scripted reset makes the handler panic.
	idp.ServeHTTP(tee, r)
}

func (e *externalServices) recordTokenResponse(g *history.Grant, response *teeWriter) {
	var answer struct {
		AccessToken string `json:"access_token"`
		ExpiresIn   int    `json:"expires_in"` // for a repeated token, its remaining lifetime
	}
	_ = json.Unmarshal(response.body.Bytes(), &answer) // a refusal has no token
	e.mu.Lock()
	defer e.mu.Unlock()
	g.Served, g.Token = e.timeline.Now(), answer.AccessToken
	if g.Token == "" {
		e.ledger.Refused(g.Key, g.Node, g.Served, response.status, response.Header().Get("Retry-After"))
		return
	}
	g.Life = time.Duration(answer.ExpiresIn) * time.Second
	e.ledger.Granted(g)
	for _, h := range e.ledger.Grants { // this token may have been revoked meanwhile, and may have revoked others
		if h.Revoked == 0 && e.idps[h.Key].State(h.Token) == idptest.Revoked {
			h.Revoked = g.Served
		}
	}
}

// teeWriter records the status and the body of a response.
type teeWriter struct {
	statusWriter
	body bytes.Buffer
}

// Write implements io.Writer.
func (t *teeWriter) Write(p []byte) (int, error) {
	t.body.Write(p)
	return t.ResponseWriter.Write(p)
}

// Unwrap lets http.ResponseController through, for scripted resets.
func (t *teeWriter) Unwrap() http.ResponseWriter { return t.ResponseWriter }

// serveArchive serves /{node}/{key}/... for one archive and records which node presents which
// token.
func (e *externalServices) serveArchive(which int, w http.ResponseWriter, r *http.Request) {
	parts := strings.SplitN(strings.TrimPrefix(r.URL.Path, "/"), "/", 3)
	node, err := strconv.Atoi(parts[0])
	if err != nil || len(parts) < 3 || e.gates[parts[1]] == nil {
		http.NotFound(w, r)
		return
	}
	key, token := parts[1], strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !e.recordPresented(which, node, key, token, r.URL.Query().Get("begun")) {
		return
	}
	answer := &statusWriter{ResponseWriter: w, status: http.StatusOK}
	e.gates[key][which].ServeHTTP(answer, r)
	e.recordResponse(which, node, key, token, answer.status == http.StatusOK)
}

// statusWriter records the status of a response.
type statusWriter struct {
	http.ResponseWriter
	status int
}

// WriteHeader implements http.ResponseWriter.
func (s *statusWriter) WriteHeader(status int) {
	s.status = status
	s.ResponseWriter.WriteHeader(status)
}

// recordPresented records that a node presented a token. It records nothing and returns false if
// the same client has already sent a later request. Such a stale request can arrive because the
// kernel delivers written data even after the sender has given up or exited.
func (e *externalServices) recordPresented(which, node int, key, token, begun string) (noted bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	client := history.Holder{Node: node, Key: key + archiveSuffixes[which]}
	at, _ := time.ParseDuration(begun) // the load generator sets this parameter
	if at < e.latest[client] {
		return false
	}
	e.latest[client] = at
	e.ledger.PresentedTo(archiveSuffixes[which], node, key, token, e.timeline.Now())
	return true
}

// recordResponse records a gate's response, and whether the gate rejected a token that is valid at
// the provider.
func (e *externalServices) recordResponse(which, node int, key, token string, accepted bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.ledger.Answered(key+archiveSuffixes[which], node, key, token, accepted, e.timeline.Now())
	if !accepted && e.idps[key].State(token) == idptest.Live {
		e.ledger.Deny(token, e.timeline.Now())
	}
}

// startRejecting makes a gate reject valid tokens as scripted, until undo is called.
func (e *externalServices) startRejecting(gate *archiveGate, s idptest.GateScript) (undo func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	span := &history.Denial{Server: gate.name, From: e.timeline.Now()}
	e.denials = append(e.denials, span)
	gate.Script(s)
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		gate.Script(idptest.GateScript{})
		span.To = e.timeline.Now()
	}
}

// setSingleToken sets whether the providers keep only one live token per client.
func (e *externalServices) setSingleToken(on bool) {
	for _, idp := range e.idps {
		idp.SetSingleToken(on)
	}
}

// revokeKey revokes the tokens of a key and reports whether any of them was live.
func (e *externalServices) revokeKey(key string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.ledger.Revoke(key, e.timeline.Now())
	return e.idps[key].RevokeAll() > 0
}

// recordDelete records an operator's delete, and returns a function to call after the node has
// responded.
//
// Before it deletes, the node queries its peers for up to a second. If a pending token arrives in
// that time, the node deletes that token too and requests another. The returned function recognizes
// this case by a second grant before the node's response, and records the additional delete.
func (e *externalServices) recordDelete(key string) (answered func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	requestedAt, before := e.timeline.Now(), len(e.ledger.Grants)
	e.ledger.Delete(key, requestedAt)
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		since := slices.DeleteFunc(slices.Clone(e.ledger.Grants[before:]), func(g *history.Grant) bool { return g.Key != key })
		if len(since) > 1 && since[0].Arrived < requestedAt && since[0].Served < requestedAt+time.Second {
			e.ledger.Delete(key, since[0].Served)
		}
	}
}

// setProviderAnswer changes how the providers of all keys respond.
func (e *externalServices) setProviderAnswer(a idptest.Response) {
	for _, idp := range e.idps {
		idp.Always(a)
	}
}

// refuseHosts makes the providers of all keys refuse the given addresses, and no others.
func (e *externalServices) refuseHosts(hosts ...string) {
	for _, idp := range e.idps {
		idp.RefuseHosts(hosts...)
	}
}

func mapValues[K comparable, V any](m map[K]V) (out []V) {
	for _, v := range m {
		out = append(out, v)
	}
	return out
}

// restartableServer is an HTTPS server in a network location that can stop and start again on the
// same port.
type restartableServer struct {
	location netLocation
	tls      *tls.Config
	handler  http.Handler
	port     string // "0" until the first start

	mu   sync.Mutex
	http *http.Server
	done chan struct{}
}

func (s *restartableServer) start(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.port == "" {
		s.port = "0"
	}
	l, err := s.location.listen(ctx, net.JoinHostPort(s.location.addr, s.port))
	if err != nil {
		return fmt.Errorf("listen: %w", err)
	}
	_, s.port, _ = net.SplitHostPort(l.Addr().String())
	srv := &http.Server{Handler: s.handler, ReadHeaderTimeout: 30 * time.Second, ErrorLog: log.New(io.Discard, "", 0)}
	done := make(chan struct{})
	s.http, s.done = srv, done
	go func() {
		defer close(done)
		_ = srv.Serve(tls.NewListener(l, s.tls)) // returns when stop is called
	}()
	return nil
}

// stop closes the listener and every connection.
func (s *restartableServer) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.http == nil {
		return
	}
	_ = s.http.Close()
	<-s.done
	s.http = nil
}

func (s *restartableServer) url(path string) string {
	return "https://" + net.JoinHostPort(s.location.addr, s.port) + path
}
