package proxylist

import (
	"crypto/rand"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/delivery/resend/journal"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/util/taskgroup"
)

// limits bounds the memory and the stored data.
type limits struct {
	entries int // A further study is only covered by its destination's lost entry.
	images  int // Beyond this and the next limit, an entry becomes incomplete.
	// imagesOfStudy also bounds the cost of one failure, which rewrites the entry.
	imagesOfStudy int
}

// Config configures a List.
type Config struct {
	Log *slog.Logger
	// Servers returns the configured servers.
	Servers func() []resend.Server

	// Outages, if it is set, returns why uploads fail, by server. It may call the list.
	Outages func() map[string]resend.Outage

	// Folder is where a sidecar stores the list.
	Folder string

	// The other fields are set only in the plugin. For Host, see resend.Config.
	Engine  *resend.Engine
	Orthanc orthanc.API
	Host    string
}

// List holds the entries. Its methods are safe for concurrent use, and none holds the mutex during I/O.
type List struct {
	cfg     Config
	limits  limits
	journal *journal.Journal
	tasks   *taskgroup.Group
	uploads *taskgroup.Group // It tracks the uploads whose results Close has to store.

	triedLoading   chan struct{}   // It is closed after the first attempt to read the stored list.
	endLoadingWait func()          // It closes triedLoading, and may be called again.
	adopted        map[string]bool // The journals of these processes have been read. Only the storing goroutine uses it.

	unlocatedDrops atomic.Int64 // It counts the dropped entries that the engine has yet to get for its records.

	mu              sync.Mutex
	entries         map[string]*entry
	byStudy         map[studyKey][]*entry // A study has one entry, and one more for each set of a job's own headers.
	running         map[studyKey]int      // It counts the running uploads by the study of their first image.
	images          int
	cancelAt        time.Time                // A user last asked to cancel a job then.
	restoredOutages map[string]resend.Outage // An earlier process has left them, by the hash of their destination.
	isLoaded        bool
	fault           *resend.Fault
}

// New returns a list that reads and writes nothing before Start.
func New(cfg Config) *List {
	var store journal.Store = folderStore(cfg.Folder)
	if cfg.Engine != nil {
		store = propertyStore{orthanc.NewClient(cfg.Orthanc)}
	}
	triedLoading := make(chan struct{})
	return &List{
		cfg:            cfg,
		limits:         limits{entries: 20_000, images: 1_000_000, imagesOfStudy: 20_000}, // A large hospital makes a quarter of that in four days.
		journal:        journal.New(store, rand.Text(), cfg.Host),
		tasks:          taskgroup.New(cfg.Log),
		uploads:        taskgroup.New(cfg.Log),
		triedLoading:   triedLoading,
		endLoadingWait: sync.OnceFunc(func() { close(triedLoading) }),
		adopted:        map[string]bool{},
		entries:        map[string]*entry{},
		running:        map[studyKey]int{},
		byStudy:        map[studyKey][]*entry{},
	}
}

// Capabilities returns what works at this site.
func (l *List) Capabilities() resend.Capabilities {
	if l.cfg.Engine == nil {
		return resend.Capabilities{Known: true, IsSidecar: true}
	}
	caps := l.cfg.Engine.Capabilities()
	caps.Automatic = caps.Automatic && !caps.UsesProxyList()
	return caps
}

// isInUse reports whether this list, and not the engine, takes the failed jobs of users and scripts.
func (l *List) isInUse() bool { return l.Capabilities().UsesProxyList() }

// addLocked enters a failure into the entry of its study, within the limits. It returns the entry that has taken it.
func (l *List) addLocked(failure Record, headers string) *entry {
	e := l.findLocked(failure, headers)
	if e == nil && len(l.entries) >= l.limits.entries && failure.Study != "" {
		return l.addLossLocked(failure, causeFull)
	}
	if e == nil {
		id := journal.Key(failure.To.Hash, failure.Study)
		if headers != "" || failure.IsUnchecked() {
			id = journal.Key(id, rand.Text())
		}
		e = l.createLocked(id, failure)
		e.headers = headers
	}
	l.updateLocked(e, func() { e.merge(failure) })
	return e
}

// findLocked returns the entry to which an upload with these headers adds a record, or nil.
func (l *List) findLocked(r Record, headers string) *entry {
	for _, e := range l.byStudy[r.key()] {
		if e.isFor(headers) && e.IsUnchecked() == r.IsUnchecked() {
			return e
		}
	}
	return nil
}

// updateLocked changes an entry within the limits, and stores it.
func (l *List) updateLocked(e *entry, change func()) {
	before := e.size()
	change()
	room := max(before, min(l.limits.imagesOfStudy, before+l.limits.images-l.images))
	e.Confirmed = e.Confirmed.atMost(room - e.Images.Len()) // A comparison finds the others in the archive.
	isFull := e.Images.Len() > room
	if isFull {
		e.Images = e.Images.atMost(room)
		e.IsIncomplete = true
		e.addPartialUploads(untraceable())
	}
	e.NotRejected = e.NotRejected.atMost(room)
	if e.Hold != resend.HoldRefused {
		e.NotRejected = nil
	}
	l.images += e.size() - before
	l.journal.Put(e.id, e.Record)
	if isFull {
		l.addLossLocked(e.Record, causeFull)
	}
}

// addLossLocked notes that unknown studies have probably not reached the destination of a failure.
func (l *List) addLossLocked(failure Record, reason cause.Cause) *entry {
	loss := Record{To: failure.To, Cause: reason, Since: failure.Since, FailedAt: failure.FailedAt, Uploads: 1}
	isKnown := slices.ContainsFunc(l.byStudy[loss.key()], func(e *entry) bool { return e.Cause.Is(reason.Kind) })
	if reason.Is(cause.ListFull) && !isKnown {
		l.cfg.Log.Warn("the list of unsent studies is full", "server", loss.To.Server, "studies", len(l.entries), "instances", l.images,
			"hint", "fix the cause of the failures, and then follow the advice of orthanc-oauth unsent")
	}
	return l.addLocked(loss, "")
}

// createLocked adds an empty entry for the study of a record.
func (l *List) createLocked(id string, r Record) *entry {
	e := &entry{id: id, To: r.To, Study: r.Study, fate: new(upload.FateUnsent)}
	l.entries[id] = e
	l.byStudy[e.key()] = append(l.byStudy[e.key()], e)
	return e
}

func (l *List) removeLocked(e *entry, fate upload.Fate) {
	*e.fate = fate
	delete(l.entries, e.id)
	l.byStudy[e.key()] = slices.DeleteFunc(l.byStudy[e.key()], func(other *entry) bool { return other == e })
	if len(l.byStudy[e.key()]) == 0 {
		delete(l.byStudy, e.key())
	}
	l.images -= e.size()
	l.journal.Remove(e.id)
}
