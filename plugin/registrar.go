package main

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/app/config"
)

// How the registration is paced. The DICOMweb plugin replaces its list of servers when
// it handles OrthancStarted, which may be before or after us. Orthanc's callbacks tell
// when to register, but their order is undocumented, so a timer checks as well.
const (
	settlePause    = 100 * time.Millisecond // between looks while not settled
	settleTime     = 2 * time.Second        // how long it must have looked right
	absentAfter    = 10 * time.Second       // no DICOMweb plugin so far: say so and slow down
	absentPause    = time.Second
	reconcilePause = 30 * time.Second // somebody may delete a server by hand
)

// userPrefix marks the DICOMweb servers that this plugin has made. What follows
// is random, because Orthanc tells nobody the password it holds: the user's name
// is how a look knows that an entry is of this very process.
const userPrefix = "orthanc-oauth-"

// dicomWebServer is one DICOMweb server as Orthanc's REST interface has it.
type dicomWebServer struct {
	URL      string `json:"Url"`
	Username string `json:"Username"`
	Password string `json:"Password"` // null when read
	Timeout  int    `json:"Timeout"`  // seconds that a whole transfer may take

	// "1" or "0", as Orthanc gives them back; absent where its own default applies.
	HasDelete                        string `json:"HasDelete,omitempty"`
	ChunkedTransfers                 string `json:"ChunkedTransfers,omitempty"`
	HasWadoRsUniversalTransferSyntax string `json:"HasWadoRsUniversalTransferSyntax,omitempty"`
}

// matches reports whether found is what a PUT of s leaves behind.
func (s dicomWebServer) matches(found dicomWebServer) bool {
	found.Password = s.Password // which nobody is told
	return s == found
}

// ours reports whether this plugin has made the server, in this process or in one
// that was killed and left it in Orthanc's database.
func (s dicomWebServer) ours() bool {
	return strings.HasPrefix(s.Username, userPrefix) && strings.HasPrefix(s.URL, "http://"+loopback+":")
}

// errNotLoaded means that a write to the DICOMweb plugin would come too early.
var errNotLoaded = errors.New("the DICOMweb plugin has not loaded its own servers yet")

// registrar keeps Orthanc's DICOMweb servers pointing at our loopback proxy.
type registrar struct {
	rest       rest
	log        *slog.Logger
	uri        string    // {DicomWeb.Root}servers
	configured bool      // DicomWeb.Servers has entries
	database   *serverDB // nil without DicomWeb.ServersInDatabase

	// These fields belong to the goroutine that calls Run and then Remove.
	want map[string]dicomWebServer
	said map[string]bool // names of servers reported as replaced

	mu      sync.Mutex
	next    map[string]dicomWebServer // replaces want, unless it is nil
	waiters []chan struct{}           // are closed after the next pass
	wake    chan struct{}

	puts   atomic.Int64 // how many servers have been put
	loaded atomic.Bool  // the DICOMweb plugin is known to have handled OrthancStarted
	absent atomic.Bool  // nothing has worked for absentAfter
}

func newRegistrar(h host, log *slog.Logger, orthanc config.Orthanc, want map[string]dicomWebServer) *registrar {
	uri := "/" + strings.Trim(orthanc.DicomWebRoot, "/") + "/servers"
	r := &registrar{
		rest: h, log: log, uri: strings.Replace(uri, "//", "/", 1), configured: len(orthanc.DicomWebServers) > 0,
		want: want, said: map[string]bool{}, wake: make(chan struct{}, 1),
	}
	if orthanc.ServersInDatabase {
		r.database = &serverDB{properties: h}
		return r // Orthanc ignores DicomWeb.Servers.
	}
	for name := range orthanc.DicomWebServers {
		r.said[name] = true // by the warnings of the configuration
	}
	return r
}

// stallTimeout is how long Sync waits without progress. A call into Orthanc cannot be cancelled,
// and it may be waiting for the caller of Sync: while a script submits a job, Orthanc 1.10 blocks
// all calls until the current change callback has returned.
const stallTimeout = 2 * time.Second

// Change replaces the servers to register, and waits a moment for Orthanc to know them.
// A change before Orthanc's start takes effect at the start.
func (r *registrar) Change(want map[string]dicomWebServer) {
	r.mu.Lock()
	r.next = want
	r.mu.Unlock()
	r.Sync()
}

// Sync makes Run check the servers now, and waits for that as long as Run makes progress.
func (r *registrar) Sync() {
	done := make(chan struct{})
	r.mu.Lock()
	r.waiters = append(r.waiters, done)
	r.mu.Unlock()
	select {
	case r.wake <- struct{}{}:
	default:
	}
	for {
		before := r.puts.Load()
		select {
		case <-done:
			return
		case <-time.After(stallTimeout):
		}
		if r.puts.Load() == before {
			return
		}
	}
}

// Run registers the servers and keeps them registered until stop is closed.
func (r *registrar) Run(stop <-chan struct{}) {
	p := pace{started: time.Now()}
	for {
		waiters := r.takeRequests()
		changed, err := r.reconcile()
		first := p.absent(err)
		r.absent.Store(p.warned)
		if first {
			r.log.Warn("cannot register DICOMweb servers; is the DICOMweb plugin loaded and enabled?", "error", err)
		}
		if p.settled(changed == 0 && err == nil) {
			r.log.Info("DICOMweb servers registered", "servers", len(r.want))
		}
		for _, done := range waiters {
			close(done)
		}
		select {
		case <-stop:
			return
		case <-r.wake:
		case <-time.After(p.pause()):
		}
	}
}

// takeRequests applies the latest Change and returns the callers that wait for the next pass.
func (r *registrar) takeRequests() (waiters []chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.next != nil {
		r.want = r.next
	}
	waiters, r.next, r.waiters = r.waiters, nil, nil
	return waiters
}

// Has reports whether Orthanc has one of our servers under this name at the moment.
func (r *registrar) Has(name string) bool {
	found, err := r.list()
	return err == nil && found[name].ours()
}

// Trouble says why Orthanc sends nothing to the servers, "" if it can, and what to do.
func (r *registrar) Trouble() (what, do string) {
	if r.absent.Load() {
		return "Orthanc's DICOMweb plugin does not take the servers", "check Plugins and DicomWeb.Enable in Orthanc's configuration"
	}
	return "", ""
}

// pace says how long to wait until the next look.
type pace struct {
	started time.Time
	right   time.Time // since when every look has been right; zero: it was not
	steady  bool      // right for settleTime
	warned  bool
}

// settled notes the outcome of a look and reports whether it made the
// registration steady.
func (p *pace) settled(right bool) bool {
	if !right {
		p.right, p.steady = time.Time{}, false
		return false
	}
	if p.right.IsZero() {
		p.right = time.Now()
	}
	was := p.steady
	p.steady = time.Since(p.right) >= settleTime
	return p.steady && !was
}

// absent reports, once, that nothing has worked for so long that it will not come
// right by waiting for the DICOMweb plugin to start.
func (p *pace) absent(err error) bool {
	if err == nil {
		p.started, p.warned = time.Now(), false
		return false
	}
	first := !p.warned && time.Since(p.started) >= absentAfter
	p.warned = p.warned || first
	return first
}

func (p *pace) pause() time.Duration {
	switch {
	case p.steady:
		return reconcilePause
	case p.warned:
		return absentPause
	default:
		return settlePause
	}
}

// reconcile looks once, puts what is missing or different, and returns how many
// servers that were.
func (r *registrar) reconcile() (changed int, err error) {
	found, err := r.list()
	if err != nil {
		return 0, err
	}
	if err := r.checkLoaded(found); err != nil {
		return 0, err
	}
	errs := []error{r.database.Prune(found)}
	for _, name := range slices.Sorted(maps.Keys(r.want)) {
		if r.want[name].matches(found[name]) {
			continue
		}
		changed++
		r.sayReplaced(name, found[name])
		errs = append(errs, r.put(name, found[name]))
	}
	return changed + r.removeOrphans(found), errors.Join(errs...)
}

// checkLoaded returns errNotLoaded while the DICOMweb plugin has yet to load the operator's
// servers. With ServersInDatabase every write stores the whole list, so an early one would erase
// them. If there is nothing to load, that moment cannot be seen, but then a write does no harm.
func (r *registrar) checkLoaded(found map[string]dicomWebServer) error {
	switch {
	case r.loaded.Load():
		return nil
	case r.database == nil && r.configured && len(found) == 0:
		return errNotLoaded
	case r.database == nil:
		return nil
	}
	stored, err := r.database.Servers()
	for name := range stored {
		if _, listed := found[name]; !listed {
			return errNotLoaded
		}
	}
	return err
}

func (r *registrar) list() (found map[string]dicomWebServer, err error) {
	if err := call(r.rest, http.MethodGet, r.uri+"?expand", nil, &found); err != nil {
		return nil, fmt.Errorf("list DICOMweb servers: %w", err)
	}
	return found, nil
}

// path returns the URI of a server. Orthanc does not unescape what a plugin asks it
// for: a blank stands as it is.
func (r *registrar) path(name string) string { return r.uri + "/" + name }

// put registers one server in the place of old, which is empty if the name is free.
func (r *registrar) put(name string, old dicomWebServer) error {
	if old.URL != "" && !old.ours() {
		if err := r.database.BackUp(name); err != nil {
			return fmt.Errorf("back up the DICOMweb server %q before replacing it: %w", name, err)
		}
	}
	if err := call(r.rest, http.MethodPut, r.path(name), r.want[name], nil); err != nil {
		return fmt.Errorf("register DICOMweb server %q: %w", name, err)
	}
	r.puts.Add(1)
	return nil
}

// release takes one of our servers away. If it had replaced a server in Orthanc's database,
// that server comes back.
func (r *registrar) release(name string) error {
	original, err := r.database.Original(name)
	if err != nil {
		return err
	}
	if original == nil {
		return call(r.rest, http.MethodDelete, r.path(name), nil, nil)
	}
	return call(r.rest, http.MethodPut, r.path(name), original, nil)
}

// sayReplaced warns when a server of the operator's own, with the name of an
// OAuth server, loses to ours: once, not on every look.
func (r *registrar) sayReplaced(name string, found dicomWebServer) {
	if found.URL == "" || found.ours() || r.said[name] {
		return
	}
	r.said[name] = true
	r.log.Warn("the OAuth server replaces a DICOMweb server of the same name; remove it from DicomWeb.Servers",
		"server", name, "replaced_url", withoutUserinfo(found.URL))
}

// withoutUserinfo shortens a URL to what may stand in a log.
func withoutUserinfo(raw string) string {
	u, err := url.Parse(raw)
	if err != nil {
		return "(not a URL)"
	}
	return (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String()
}

// removeOrphans deletes servers that an earlier process of this plugin left in
// Orthanc's database: they name a port where nobody, or a stranger, listens.
func (r *registrar) removeOrphans(found map[string]dicomWebServer) (removed int) {
	for name, s := range found {
		if _, wanted := r.want[name]; wanted || !s.ours() {
			continue
		}
		if err := r.release(name); err != nil {
			r.log.Warn("a DICOMweb server left by an earlier run cannot be deleted", "server", name, "error", err)
			continue
		}
		removed++
	}
	return removed
}

// Remove deletes the servers again, so that neither Orthanc's database nor a
// request that is still to come meets a dead port. It leaves alone what somebody
// else has put under the same name meanwhile. Run must have returned.
func (r *registrar) Remove() error {
	if r.puts.Load() == 0 {
		return nil
	}
	found, err := r.list()
	if err != nil {
		return err
	}
	var errs []error
	for name, want := range r.want {
		if found[name].Username == want.Username {
			errs = append(errs, r.release(name))
		}
	}
	if found, err = r.list(); err == nil {
		err = r.database.Prune(found)
	}
	return errors.Join(append(errs, err)...)
}
