package proxylist

import (
	"crypto/rand"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/app/resend"
	"orthanc-oauth/internal/app/resend/journal"
	"orthanc-oauth/internal/app/resend/orthanc"
	"orthanc-oauth/internal/app/why"
	"orthanc-oauth/internal/util/taskgroup"
)

// limits bounds the memory and the stored data.
type limits struct {
	entries int // A further study is only covered by its destination's entry for unknown studies.
	images  int // Beyond this and the next limit, an entry becomes incomplete.
	// imagesOfStudy also bounds the cost of one failure, which rewrites the entry.
	imagesOfStudy int
}

// Config configures a List.
type Config struct {
	Log *slog.Logger
	// Servers returns the configured servers.
	Servers func() []resend.Server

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

	mu       sync.Mutex
	entries  map[string]*entry
	byStudy  map[studyKey][]*entry // A study has one entry, and one more for each set of a job's own headers.
	running  map[studyKey]int      // It counts the running uploads by the study of their first image.
	images   int
	cancelAt time.Time // A user last asked to cancel a job then.
	isLoaded bool
	fault    *resend.Fault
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

// isInUse reports whether this list replaces the engine's.
func (l *List) isInUse() bool { return l.Capabilities().UsesProxyList() }

// addLocked enters a failure into the entry of its study, within the limits.
func (l *List) addLocked(failure Record, headers string) {
	var e *entry
	if i := slices.IndexFunc(l.byStudy[failure.key()], func(e *entry) bool { return e.isFor(headers) }); i >= 0 {
		e = l.byStudy[failure.key()][i]
	} else if len(l.entries) >= l.limits.entries && failure.Study != "" {
		l.addGapLocked(failure, causeFull)
		return
	} else {
		id := journal.Key(failure.To.Hash, failure.Study)
		if headers != "" {
			id = journal.Key(id, rand.Text())
		}
		e = l.createLocked(id, failure)
		e.headers = headers
	}
	before := len(e.Images)
	e.merge(failure)
	if room := max(before, min(l.limits.imagesOfStudy, before+l.limits.images-l.images)); len(e.Images) > room {
		e.Images = slices.Clone(e.Images[:room])
		e.IsIncomplete = true
		l.addGapLocked(failure, causeFull)
	}
	l.images += len(e.Images) - before
	l.journal.Put(e.id, e.Record)
}

// addGapLocked notes that unknown studies may not have reached the destination of a failure.
func (l *List) addGapLocked(failure Record, cause why.Cause) {
	gap := Record{To: failure.To, Cause: cause, Since: failure.Since, FailedAt: failure.FailedAt, Uploads: 1}
	isKnown := slices.ContainsFunc(l.byStudy[gap.key()], func(e *entry) bool { return e.Cause.Is(cause.Kind) })
	if cause.Is(why.ListFull) && !isKnown {
		l.cfg.Log.Warn("the list of unsent studies is full", "server", gap.To.Server, "studies", len(l.entries), "instances", l.images,
			"hint", "fix the cause of the failures, and then follow the advice of orthanc-oauth unsent")
	}
	l.addLocked(gap, "")
}

// createLocked adds an empty entry for the study of a record.
func (l *List) createLocked(id string, r Record) *entry {
	e := &entry{id: id, Record: Record{To: r.To, Study: r.Study}}
	l.entries[id] = e
	l.byStudy[e.key()] = append(l.byStudy[e.key()], e)
	return e
}

func (l *List) removeLocked(e *entry) {
	delete(l.entries, e.id)
	l.byStudy[e.key()] = slices.DeleteFunc(l.byStudy[e.key()], func(other *entry) bool { return other == e })
	if len(l.byStudy[e.key()]) == 0 {
		delete(l.byStudy, e.key())
	}
	l.images -= len(e.Images)
	l.journal.Remove(e.id)
}
