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

// externalServices is the world beyond the fleet: a provider for each key and a guarded
// archive, with a book of who asked for, got and presented which token when.
type externalServices struct {
	timeline *history.Timeline
	location netLocation
	tls      *tls.Config
	keys     []string
	idps     map[string]*idptest.IdP
	gates    map[string]*[archivesPerKey]archiveGate
	issuer   *restartableServer
	archive  [archivesPerKey]*restartableServer

	mu            sync.Mutex
	ledger        *history.Book
	denials       []*history.Denial
	tokenRequests int                              // token requests
	latest        map[history.Holder]time.Duration // when each client's last request began
}

// archivesPerKey is how many archives take the tokens of each key, each at an origin of its
// own.
const archivesPerKey = 2

// archiveGate is what guards one archive of a key.
type archiveGate struct {
	*idptest.Gate
	name string     // of the server in the nodes' configuration
	busy sync.Mutex // held by a fault of the door
}

// archiveSuffixes are the suffixes of the archives' names.
var archiveSuffixes = [archivesPerKey]string{"", "-other"}

// tokenLifetimes are the tokens' lifetimes: some that are renewed again and again during
// a run, and one that hardly ever is.
var tokenLifetimes = map[string]time.Duration{"brief": 20 * time.Second, "short": time.Minute, "long": 20 * time.Minute}

func newExternalServices(ctx context.Context, t *history.Timeline, where netLocation, conf *tls.Config, client idptest.Client) (*externalServices, error) {
	o := &externalServices{
		timeline: t, location: where, tls: conf, keys: []string{"brief", "short", "long"},
		idps: map[string]*idptest.IdP{}, gates: map[string]*[archivesPerKey]archiveGate{}, ledger: history.NewBook(t),
		latest: map[history.Holder]time.Duration{},
	}
	nothing := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "[]") })
	for _, key := range o.keys {
		o.idps[key] = idptest.New(idptest.Options{Clients: []idptest.Client{client}, Lifetime: tokenLifetimes[key]})
		o.gates[key] = new([archivesPerKey]archiveGate)
		for i, suffix := range archiveSuffixes {
			d := &o.gates[key][i]
			d.name = key + suffix
			d.Gate = idptest.NewGate(idptest.GateConfig{State: o.idps[key].State, Handler: nothing})
		}
	}
	o.issuer = &restartableServer{location: where, tls: conf, handler: http.HandlerFunc(o.serveToken)}
	if err := o.issuer.start(ctx); err != nil {
		return nil, err
	}
	for i := range archivesPerKey {
		guard := func(w http.ResponseWriter, r *http.Request) { o.serveArchive(i, w, r) }
		o.archive[i] = &restartableServer{location: where, tls: conf, handler: http.HandlerFunc(guard)}
		if err := o.archive[i].start(ctx); err != nil {
			return nil, err
		}
	}
	return o, nil
}

func (o *externalServices) close() {
	o.issuer.stop()
	for _, a := range o.archive {
		if a != nil {
			a.stop()
		}
	}
}

// nodeOf tells nodes by their addresses, which only namespaces give them.
func (o *externalServices) nodeOf(r *http.Request) int {
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	last, ok := strings.CutPrefix(host, subnet)
	n, err := strconv.Atoi(last)
	if !ok || err != nil {
		return -1
	}
	return n - 10
}

// serveToken serves POST /token/{key} and writes the book.
func (o *externalServices) serveToken(w http.ResponseWriter, r *http.Request) {
	key := strings.TrimPrefix(r.URL.Path, "/token/")
	idp := o.idps[key]
	if idp == nil {
		http.NotFound(w, r)
		return
	}
	g := &history.Grant{Key: key, Node: o.nodeOf(r), Life: tokenLifetimes[key], Arrived: o.timeline.Now()}
	o.mu.Lock()
	o.tokenRequests++
	o.mu.Unlock()
	tee := &teeWriter{ResponseWriter: w}
	defer func() { o.recordGrant(g, tee.body.Bytes()) }() // a scripted reset panics
	idp.ServeHTTP(tee, r)
}

func (o *externalServices) recordGrant(g *history.Grant, body []byte) {
	var answer struct {
		AccessToken string `json:"access_token"`
		ExpiresIn   int    `json:"expires_in"` // what is left of a token that is repeated
	}
	_ = json.Unmarshal(body, &answer) // a refusal has none
	o.mu.Lock()
	defer o.mu.Unlock()
	g.Served, g.Token = o.timeline.Now(), answer.AccessToken
	if g.Token == "" {
		o.ledger.Refusals = append(o.ledger.Refusals, g.Served)
		return
	}
	g.Life = time.Duration(answer.ExpiresIn) * time.Second
	o.ledger.Granted(g)
	for _, h := range o.ledger.Grants { // this one may have been revoked since, and have ended others
		if h.Revoked == 0 && o.idps[h.Key].State(h.Token) == idptest.Revoked {
			h.Revoked = g.Served
		}
	}
}

type teeWriter struct {
	http.ResponseWriter
	body bytes.Buffer
}

// Write implements io.Writer.
func (t *teeWriter) Write(p []byte) (int, error) {
	t.body.Write(p)
	return t.ResponseWriter.Write(p)
}

// Unwrap lets http.ResponseController through, for scripted resets.
func (t *teeWriter) Unwrap() http.ResponseWriter { return t.ResponseWriter }

// serveArchive serves /{node}/{key}/... of one archive and notes who presents what.
func (o *externalServices) serveArchive(which int, w http.ResponseWriter, r *http.Request) {
	parts := strings.SplitN(strings.TrimPrefix(r.URL.Path, "/"), "/", 3)
	node, err := strconv.Atoi(parts[0])
	if err != nil || len(parts) < 3 || o.gates[parts[1]] == nil {
		http.NotFound(w, r)
		return
	}
	key, token := parts[1], strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !o.recordPresented(which, node, key, token, r.URL.Query().Get("begun")) {
		return
	}
	answer := &statusWriter{ResponseWriter: w, status: http.StatusOK}
	o.gates[key][which].ServeHTTP(answer, r)
	o.recordResponse(which, node, key, token, answer.status == http.StatusOK)
}

// statusWriter remembers the status of an answer.
type statusWriter struct {
	http.ResponseWriter
	status int
}

// WriteHeader implements http.ResponseWriter.
func (s *statusWriter) WriteHeader(status int) {
	s.status = status
	s.ResponseWriter.WriteHeader(status)
}

// recordPresented notes a token, unless its client has gone on to a later request. The kernel
// delivers what a process has written even after that has given up, or ended.
func (o *externalServices) recordPresented(which, node int, key, token, begun string) (noted bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	client := history.Holder{Node: node, Key: key + archiveSuffixes[which]}
	at, _ := time.ParseDuration(begun) // the load has written it
	if at < o.latest[client] {
		return false
	}
	o.latest[client] = at
	o.ledger.PresentedTo(archiveSuffixes[which], node, key, token, o.timeline.Now())
	return true
}

// recordResponse notes a gate's answer, and whether it refused by itself what the provider stands by.
func (o *externalServices) recordResponse(which, node int, key, token string, accepted bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ledger.Answered(key+archiveSuffixes[which], node, key, token, accepted, o.timeline.Now())
	if !accepted && o.idps[key].State(token) == idptest.Live {
		o.ledger.Deny(token, o.timeline.Now())
	}
}

// startRejecting lets a gate refuse by itself, until undo is called.
func (o *externalServices) startRejecting(d *archiveGate, s idptest.GateScript) (undo func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	span := &history.Denial{Server: d.name, From: o.timeline.Now()}
	o.denials = append(o.denials, span)
	d.Script(s)
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		d.Script(idptest.GateScript{})
		span.To = o.timeline.Now()
	}
}

// setSingleToken lets the provider keep one live token of its client, or no more.
func (o *externalServices) setSingleToken(on bool) {
	for _, idp := range o.idps {
		idp.Single(on)
	}
}

// revokeKey kills a key's tokens and returns whether there was one alive.
func (o *externalServices) revokeKey(key string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ledger.Revoke(key, o.timeline.Now())
	return o.idps[key].RevokeAll() > 0
}

// recordDelete notes a delete by hand, and returns what is called after its answer. The node first
// asks the others what they hold, for up to a second. A token that was under way and came
// in that time has been deleted too, if another one followed it before the answer.
func (o *externalServices) recordDelete(key string) (answered func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	requestedAt, before := o.timeline.Now(), len(o.ledger.Grants)
	o.ledger.Delete(key, requestedAt)
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		since := slices.DeleteFunc(slices.Clone(o.ledger.Grants[before:]), func(g *history.Grant) bool { return g.Key != key })
		if len(since) > 1 && since[0].Arrived < requestedAt && since[0].Served < requestedAt+time.Second {
			o.ledger.Delete(key, since[0].Served)
		}
	}
}

// setProviderAnswer changes how the provider answers for every key.
func (o *externalServices) setProviderAnswer(a idptest.Answer) {
	for _, idp := range o.idps {
		idp.Always(a)
	}
}

func mapValues[K comparable, V any](m map[K]V) (out []V) {
	for _, v := range m {
		out = append(out, v)
	}
	return out
}

// restartableServer is a handler in a place, which can go down and come up again.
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
		_ = srv.Serve(tls.NewListener(l, s.tls)) // ends with down
	}()
	return nil
}

// stop stops listening and cuts every connection.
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
