package forward

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/delivery/resend"
)

const stableAge = 10 * time.Second

// quietTime is enough for a study that has just arrived to be sent.
const quietTime = stableAge + 5*time.Second

var pacs = resend.Server{Name: "pacs", URL: "pacs", Forward: true}

// site is a database with its Orthancs and their archives, in virtual time.
type site struct {
	*testing.T
	db       *fakeDatabase
	isShared bool
	members  []*member

	downURLs       map[string]bool
	failingStudies map[string]bool
	events         []string // See fakeOrthanc.Deliver.
}

// inSite runs a test with SQLite or with a shared database.
func inSite(t *testing.T, isShared bool, test func(*site)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		content := databaseContent{images: map[string]time.Time{}, metadata: map[string]map[string]string{}, properties: map[string]string{}, labels: map[string]string{}}
		s := &site{T: t, db: &fakeDatabase{databaseContent: content}, isShared: isShared, downURLs: map[string]bool{}, failingStudies: map[string]bool{}}
		defer func() {
			for _, m := range s.members {
				m.kill()
			}
			time.Sleep(2 * time.Second) // The fake engines end meanwhile.
		}()
		test(s)
	})
}

// inBothSites runs a test with each kind of database.
func inBothSites(t *testing.T, test func(*site)) {
	t.Helper()
	t.Run("SQLite", func(t *testing.T) { inSite(t, false, test) })
	t.Run("shared", func(t *testing.T) { inSite(t, true, test) })
}

// member is a running Orthanc with its forwarder.
type member struct {
	*fakeOrthanc
	*Forwarder
}

// create returns an Orthanc that has loaded the plugin, but has not started it.
func (s *site) create(identifier string, servers ...resend.Server) *member {
	caps := resend.Capabilities{Known: true, TracksFailedJobs: true, Labels: true, SharedDatabase: s.isShared, FixedIdentifier: true}
	o := &fakeOrthanc{site: s, identifier: identifier, caps: caps, open: map[string]int{}}
	m := &member{o, New(Config{Orthanc: o, Engine: o, Log: slog.New(slog.DiscardHandler), StableAge: stableAge})}
	m.SetServers(servers)
	s.members = append(s.members, m)
	go o.runEngine()
	return m
}

// SetServers tells the engine first, as the plugin does.
func (m *member) SetServers(servers []resend.Server) {
	m.locked(func() { m.servers = servers })
	m.Forwarder.SetServers(servers)
}

func (s *site) start(identifier string, servers ...resend.Server) *member {
	m := s.create(identifier, servers...)
	m.Start()
	s.wait(100 * time.Millisecond)
	return m
}

func (m *member) kill() {
	m.locked(func() { m.isKilled = true })
	_ = m.Close(context.Background())
}

func (m *member) stop() {
	m.Stop()
	m.kill()
}

func (s *site) locked(change func()) {
	s.db.mu.Lock()
	defer s.db.mu.Unlock()
	change()
}

func (s *site) wait(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (s *site) store(images ...string) { s.storeSlowly(0, images...) }

// storeSlowly stores images in transactions that commit after a delay.
func (s *site) storeSlowly(delay time.Duration, images ...string) {
	s.locked(func() {
		for _, image := range images {
			s.db.store(image, delay)
		}
	})
}

func (m *member) delete(image string) {
	m.locked(func() { m.db.delete(image) })
	m.InstanceDeleted(image)
}

func (s *site) setDown(url string, isDown bool) { s.locked(func() { s.downURLs[url] = isDown }) }

// backUp returns a function that takes the database back to its present state.
func (s *site) backUp() (restore func()) {
	var content databaseContent
	s.locked(func() { content = s.db.clone() })
	return func() { s.locked(func() { s.db.databaseContent = content }) }
}

func (s *site) takeEvents() (events []string) {
	s.locked(func() {
		events = s.events
		s.events = nil
	})
	slices.Sort(events)
	return events
}

// wantEvents lets time pass, and checks what has become of images since the last check.
func (s *site) wantEvents(within time.Duration, want ...string) {
	s.Helper()
	s.wait(within)
	if got := s.takeEvents(); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		s.Errorf("within %v: got %d events %.300s, want %d: %.300s", within, len(got), fmt.Sprint(got), len(want), fmt.Sprint(want))
	}
}

func numbered(format string, count int) (names []string) {
	for i := range count {
		names = append(names, fmt.Sprintf(format, i))
	}
	return names
}
