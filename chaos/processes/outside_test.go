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

// outside is the world beyond the fleet: a provider for each key and a guarded
// archive, with a book of who asked for, got and presented which token when.
type outside struct {
	time    *history.Timeline
	where   place
	tls     *tls.Config
	keys    []string
	idps    map[string]*idptest.IdP
	gates   map[string]*[gates]door
	issuer  *server
	archive [gates]*server

	mu      sync.Mutex
	book    *history.Book
	denials []*history.Denial
	asked   int                              // token requests
	latest  map[history.Holder]time.Duration // when each client's last request began
}

// gates is how many archives take the tokens of each key, each at an origin of its
// own.
const gates = 2

// door is what guards one archive of a key.
type door struct {
	*idptest.Gate
	name string     // of the server in the nodes' configuration
	busy sync.Mutex // held by a fault of the door
}

// others are the suffixes of the archives' names.
var others = [gates]string{"", "-other"}

// lives are the tokens' lifetimes: some that are renewed again and again during
// a run, and one that hardly ever is.
var lives = map[string]time.Duration{"brief": 20 * time.Second, "short": time.Minute, "long": 20 * time.Minute}

func newOutside(ctx context.Context, t *history.Timeline, where place, conf *tls.Config, client idptest.Client) (*outside, error) {
	o := &outside{
		time: t, where: where, tls: conf, keys: []string{"brief", "short", "long"},
		idps: map[string]*idptest.IdP{}, gates: map[string]*[gates]door{}, book: history.NewBook(t),
		latest: map[history.Holder]time.Duration{},
	}
	nothing := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "[]") })
	for _, key := range o.keys {
		o.idps[key] = idptest.New(idptest.Options{Clients: []idptest.Client{client}, Lifetime: lives[key]})
		o.gates[key] = new([gates]door)
		for i, suffix := range others {
			d := &o.gates[key][i]
			d.name = key + suffix
			d.Gate = idptest.NewGate(idptest.GateConfig{State: o.idps[key].State, Handler: nothing})
		}
	}
	o.issuer = &server{where: where, tls: conf, handler: http.HandlerFunc(o.issue)}
	if err := o.issuer.up(ctx); err != nil {
		return nil, err
	}
	for i := range gates {
		guard := func(w http.ResponseWriter, r *http.Request) { o.guard(i, w, r) }
		o.archive[i] = &server{where: where, tls: conf, handler: http.HandlerFunc(guard)}
		if err := o.archive[i].up(ctx); err != nil {
			return nil, err
		}
	}
	return o, nil
}

func (o *outside) close() {
	o.issuer.down()
	for _, a := range o.archive {
		if a != nil {
			a.down()
		}
	}
}

// nodeOf tells nodes by their addresses, which only namespaces give them.
func (o *outside) nodeOf(r *http.Request) int {
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	last, ok := strings.CutPrefix(host, subnet)
	n, err := strconv.Atoi(last)
	if !ok || err != nil {
		return -1
	}
	return n - 10
}

// issue serves POST /token/{key} and writes the book.
func (o *outside) issue(w http.ResponseWriter, r *http.Request) {
	key := strings.TrimPrefix(r.URL.Path, "/token/")
	idp := o.idps[key]
	if idp == nil {
		http.NotFound(w, r)
		return
	}
	g := &history.Grant{Key: key, Node: o.nodeOf(r), Life: lives[key], Arrived: o.time.Now()}
	o.mu.Lock()
	o.asked++
	o.mu.Unlock()
	tee := &teeWriter{ResponseWriter: w}
	defer func() { o.issued(g, tee.body.Bytes()) }() // a scripted reset panics
	idp.ServeHTTP(tee, r)
}

func (o *outside) issued(g *history.Grant, body []byte) {
	var answer struct {
		AccessToken string `json:"access_token"`
		ExpiresIn   int    `json:"expires_in"` // what is left of a token that is repeated
	}
	_ = json.Unmarshal(body, &answer) // a refusal has none
	o.mu.Lock()
	defer o.mu.Unlock()
	g.Served, g.Token = o.time.Now(), answer.AccessToken
	if g.Token == "" {
		o.book.Refusals = append(o.book.Refusals, g.Served)
		return
	}
	g.Life = time.Duration(answer.ExpiresIn) * time.Second
	o.book.Granted(g)
	for _, h := range o.book.Grants { // this one may have been revoked since, and have ended others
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

// guard serves /{node}/{key}/... of one archive and notes who presents what.
func (o *outside) guard(which int, w http.ResponseWriter, r *http.Request) {
	parts := strings.SplitN(strings.TrimPrefix(r.URL.Path, "/"), "/", 3)
	node, err := strconv.Atoi(parts[0])
	if err != nil || len(parts) < 3 || o.gates[parts[1]] == nil {
		http.NotFound(w, r)
		return
	}
	key, token := parts[1], strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !o.presented(which, node, key, token, r.URL.Query().Get("begun")) {
		return
	}
	answer := &statusWriter{ResponseWriter: w, status: http.StatusOK}
	o.gates[key][which].ServeHTTP(answer, r)
	o.answered(which, node, key, token, answer.status == http.StatusOK)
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

// presented notes a token, unless its client has gone on to a later request. The kernel
// delivers what a process has written even after that has given up, or ended.
func (o *outside) presented(which, node int, key, token, begun string) (noted bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	client := history.Holder{Node: node, Key: key + others[which]}
	at, _ := time.ParseDuration(begun) // the load has written it
	if at < o.latest[client] {
		return false
	}
	o.latest[client] = at
	o.book.PresentedTo(others[which], node, key, token, o.time.Now())
	return true
}

// answered notes a gate's answer, and whether it refused by itself what the provider stands by.
func (o *outside) answered(which, node int, key, token string, taken bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.book.Answered(key+others[which], node, key, token, taken, o.time.Now())
	if !taken && o.idps[key].State(token) == idptest.Live {
		o.book.Deny(token, o.time.Now())
	}
}

// deny lets a gate refuse by itself, until undo is called.
func (o *outside) deny(d *door, s idptest.GateScript) (undo func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	span := &history.Denial{Server: d.name, From: o.time.Now()}
	o.denials = append(o.denials, span)
	d.Script(s)
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		d.Script(idptest.GateScript{})
		span.To = o.time.Now()
	}
}

// single lets the provider keep one live token of its client, or no more.
func (o *outside) single(on bool) {
	for _, idp := range o.idps {
		idp.Single(on)
	}
}

// revoke kills a key's tokens and returns whether there was one alive.
func (o *outside) revoke(key string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.book.Revoke(key, o.time.Now())
	return o.idps[key].RevokeAll() > 0
}

// deleting notes a delete by hand, and returns what is called after its answer. The node first
// asks the others what they hold, for up to a second. A token that was under way and came
// in that time has been deleted too, if another one followed it before the answer.
func (o *outside) deleting(key string) (answered func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	asked, before := o.time.Now(), len(o.book.Grants)
	o.book.Delete(key, asked)
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		since := slices.DeleteFunc(slices.Clone(o.book.Grants[before:]), func(g *history.Grant) bool { return g.Key != key })
		if len(since) > 1 && since[0].Arrived < asked && since[0].Served < asked+time.Second {
			o.book.Delete(key, since[0].Served)
		}
	}
}

// behave changes how the provider answers for every key.
func (o *outside) behave(a idptest.Answer) {
	for _, idp := range o.idps {
		idp.Always(a)
	}
}

func values[K comparable, V any](m map[K]V) (out []V) {
	for _, v := range m {
		out = append(out, v)
	}
	return out
}

// server is a handler in a place, which can go down and come up again.
type server struct {
	where   place
	tls     *tls.Config
	handler http.Handler
	port    string // "0" until the first start

	mu   sync.Mutex
	http *http.Server
	done chan struct{}
}

func (s *server) up(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.port == "" {
		s.port = "0"
	}
	l, err := s.where.listen(ctx, net.JoinHostPort(s.where.addr, s.port))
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

// down stops listening and cuts every connection.
func (s *server) down() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.http == nil {
		return
	}
	_ = s.http.Close()
	<-s.done
	s.http = nil
}

func (s *server) url(path string) string {
	return "https://" + net.JoinHostPort(s.where.addr, s.port) + path
}
