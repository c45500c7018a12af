package resend

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
)

const (
	pacsURL  = "https://pacs.example/dicom-web"
	otherURL = "https://other.example/dicom-web"
)

// longWait covers the first automatic resend, and the next one if that fails.
const longWait = 3 * retryDelay

// site is a database with its Orthancs and their archives, in virtual time.
type site struct {
	*testing.T
	db      *fakeDatabase
	archive *fakeArchive
}

// inSite runs a test that starts its own Orthancs.
func inSite(t *testing.T, test func(*site)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &site{
			T:       t,
			db:      &fakeDatabase{instances: map[string]*fakeInstance{}, metadata: map[string]string{}, studyLabels: map[labelOnStudy]bool{}, properties: map[string]map[int]string{}},
			archive: &fakeArchive{closed: make(chan struct{}), hang: map[string]chan struct{}{}},
		}
		s.db.everStored = map[string]map[string]bool{}
		s.db.searchTime = *searchTime
		defer time.Sleep(time.Second) // The last jobs end meanwhile.
		defer close(s.archive.closed)
		test(s)
	})
}

// withOrthanc runs a test with one Orthanc.
func withOrthanc(t *testing.T, options orthancOptions, test func(*member)) {
	t.Helper()
	inSite(t, func(s *site) { test(s.start(options)) })
}

// member is a running Orthanc with its engine.
type member struct {
	*site
	orthanc   *fakeOrthanc
	engine    *Engine
	forwarder Forwarder // It is nil unless orthancOptions.server is set.

	mu       sync.Mutex
	log      strings.Builder
	failures []upload.JobFailure
}

func (s *site) start(options orthancOptions) *member {
	o := &fakeOrthanc{orthancOptions: options, db: s.db, archive: s.archive, jobs: map[string]*fakeJob{}, cut: make(chan struct{})}
	o.markDelay = options.initialMarkDelay
	m := &member{site: s, orthanc: o}
	m.engine = New(Config{
		Orthanc: o, Log: slog.New(slog.NewTextHandler(m, nil)), Automatic: !options.manual, ServersURI: "/dicom-web/servers",
		ConcurrentJobs: max(options.workers, 2), NoJobHistory: options.historySize < 0, Host: options.host,
		Rules:           options.rules,
		FixedIdentifier: options.identifier != "",
		IsRegistered:    func(string) bool { return true },
		JobFailed: func(failure upload.JobFailure) {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.failures = append(m.failures, failure)
		},
	})
	o.engine = m.engine
	if options.server == nil {
		m.configure(Server{Name: "pacs", URL: pacsURL, Aliases: []string{"alias"}}, Server{Name: "other", URL: otherURL})
	} else {
		m.forwarder = NewForwarder(o, m.engine, m.engine.rt.Log, options.rules, stableAge)
		servers := []Server{*options.server}
		if options.secondServer != nil {
			servers = append(servers, *options.secondServer)
		}
		m.configure(servers...)
		m.forwarder.Start()
	}
	m.engine.Start()
	s.Cleanup(m.kill)
	s.wait(time.Second)
	return m
}

// Write implements io.Writer for the engine's log.
func (m *member) Write(line []byte) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.log.Write(line)
}

func (m *member) logged(text string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return strings.Count(m.log.String(), text)
}

func (m *member) reportedFailures() []upload.JobFailure {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.failures)
}

func (m *member) configure(servers ...Server) {
	m.configureEngine(servers...)
	if m.forwarder != nil {
		m.forwarder.SetServers(servers)
	}
}

func (m *member) configureEngine(servers ...Server) {
	m.locked(func() {
		m.orthanc.urls = map[string]string{}
		for _, server := range servers {
			m.orthanc.urls[server.Name] = server.URL
		}
	})
	m.engine.SetServers(servers)
}

func (m *member) kill() {
	m.locked(func() {
		if !m.orthanc.killed {
			m.orthanc.killed = true
			m.orthanc.cutLocked()
		}
	})
	_ = m.engine.Close(context.Background())
	if m.forwarder != nil {
		m.forwarder.Kill()
	}
}

func (o *fakeOrthanc) cutLocked() {
	select {
	case <-o.cut:
	default:
		close(o.cut)
	}
}

// stop ends Orthanc in the plugin's order. Orthanc delivers no events meanwhile.
func (m *member) stop() {
	m.locked(func() { m.orthanc.holdsEvents = true })
	ctx, cancel := context.WithTimeout(context.Background(), 800*time.Millisecond)
	defer cancel()
	m.engine.Drain(ctx)
	m.locked(m.orthanc.cutLocked)
	m.engine.Stop()
	if m.forwarder != nil {
		m.forwarder.Stop()
	}
	m.kill()
}

func (m *member) restartAfter(end func(*member)) *member {
	end(m)
	return m.start(m.orthanc.orthancOptions)
}

// waysToEnd are the two ways in which an Orthanc can end.
var waysToEnd = map[string]func(*member){"stop": (*member).stop, "crash": (*member).kill}

func (s *site) locked(change func()) {
	s.db.mu.Lock()
	defer s.db.mu.Unlock()
	change()
}

// wait lets virtual time pass. A test must still lock the fakes to read them afterwards, because
// the race detector does not order that read before the writes during the next wait.
func (s *site) wait(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// store adds or overwrites instances. A name without a dot stands for a study with one instance.
func (s *site) store(names ...string) {
	s.locked(func() {
		for _, id := range names {
			if !strings.Contains(id, ".") {
				id += ".1"
			}
			if s.db.instances[id] != nil {
				s.db.eraseChanges(id)
			}
			if s.db.everStored[studyOf(id)] == nil {
				s.db.everStored[studyOf(id)] = map[string]bool{}
			}
			s.db.everStored[studyOf(id)][id] = true
			s.db.logNewInstance(id)
			s.db.instances[id] = &fakeInstance{file: s.db.nextID("file-"), labels: map[string]bool{}, receivedAt: time.Now()}
		}
	})
}

func numbered(format string, count int) (names []string) {
	for i := range count {
		names = append(names, fmt.Sprintf(format, i))
	}
	return names
}

func (m *member) delete(resource string) {
	m.locked(func() {
		for _, id := range m.db.expandLocked(resource) {
			delete(m.db.instances, id)
			m.db.eraseChanges(id)
			m.engine.InstanceDeleted(id)
			if m.forwarder != nil {
				m.forwarder.InstanceDeleted(id)
			}
		}
		maps.DeleteFunc(m.db.metadata, func(uri, _ string) bool { return strings.HasPrefix(uri, "/studies/"+resource+"/") })
		maps.DeleteFunc(m.db.studyLabels, func(ref labelOnStudy, _ bool) bool { return ref.study == resource })
	})
}

// submit starts a user's job, and stores its resources first if they do not exist.
func (m *member) submit(server string, headers map[string]string, resources ...string) (j *fakeJob) {
	for _, resource := range resources {
		exists := false
		m.locked(func() { exists = m.db.instances[resource] != nil || m.db.instances[resource+".1"] != nil })
		if !exists {
			m.store(resource)
		}
	}
	m.locked(func() { j = m.orthanc.submitLocked(server, headers, resources) })
	return j
}

// send submits a job to "pacs" and gives it time to end.
func (m *member) send(resources ...string) *fakeJob {
	j := m.submit("pacs", nil, resources...)
	m.wait(2 * time.Second)
	return j
}

// fail is like send while the archive is down.
func (m *member) fail(resources ...string) *fakeJob {
	m.setDown(true)
	defer m.setDown(false)
	return m.send(resources...)
}

// cancelOverHTTP and cancelByScript differ in whether the engine sees the request.
func (m *member) cancelOverHTTP(j *fakeJob) {
	m.engine.JobRequested(j.id, true)
	synctest.Wait()
	m.cancelByScript(j)
}

func (m *member) cancelByScript(j *fakeJob) { m.locked(func() { m.orthanc.cancelLocked(j) }) }

func (m *member) resubmit(j *fakeJob) { m.locked(func() { m.orthanc.enqueueLocked(j) }) }

func (m *member) holdEvents() (release func()) {
	m.locked(func() { m.orthanc.holdsEvents = true })
	return func() {
		m.locked(func() {
			for _, event := range m.orthanc.heldEvents {
				m.engine.JobChanged(event.id, event.state)
			}
			m.orthanc.holdsEvents, m.orthanc.heldEvents = false, nil
		})
	}
}

func (m *member) submittedJobs() (count int) {
	m.locked(func() { count = m.orthanc.submitted })
	return count
}

func (m *member) runningJobs() (count int) {
	m.locked(func() { count = m.orthanc.running })
	return count
}

func (m *member) stateOf(j *fakeJob) (state orthanc.JobState) {
	m.locked(func() { state = j.state })
	return state
}

// runningJob returns the only job that is running.
func (m *member) runningJob() (running *fakeJob) {
	m.locked(func() {
		for _, j := range m.orthanc.jobs {
			if j.state == orthanc.JobRunning {
				running = j
			}
		}
	})
	return running
}

func (s *site) changeArchive(change func(*fakeArchive)) {
	s.archive.mu.Lock()
	defer s.archive.mu.Unlock()
	change(s.archive)
}

func (s *site) setDown(down bool) { s.changeArchive(func(a *fakeArchive) { a.down = down }) }

func (s *site) respond(respond func(instances []string) *upload.Result) {
	s.changeArchive(func(a *fakeArchive) { a.respond = respond })
}

// respondWith makes the archive give these outcomes, and fail all other instances.
func (s *site) respondWith(outcomes map[string]upload.Outcome) {
	s.respond(func([]string) *upload.Result {
		result := &upload.Result{Failed: true, Cause: cause.Text("the archive stored only a part"), Images: map[dicomweb.Image]upload.Outcome{}}
		for id, outcome := range outcomes {
			result.Images[dicomweb.Image{ID: id}] = outcome
		}
		return result
	})
}

// hang makes the uploads of a study or to a URL hang, or all uploads if the study is "".
func (s *site) hang(study string) (release func()) {
	gate := make(chan struct{})
	s.changeArchive(func(a *fakeArchive) { a.hang[study] = gate })
	return func() {
		s.changeArchive(func(a *fakeArchive) { delete(a.hang, study) })
		close(gate)
	}
}

func (s *site) uploadCount() (count int) {
	s.changeArchive(func(a *fakeArchive) { count = len(a.policies) })
	return count
}

func (s *site) lastPolicy() (policy upload.Policy) {
	s.changeArchive(func(a *fakeArchive) { policy = a.policies[len(a.policies)-1] })
	return policy
}

// takeStored returns what the archives have stored since the last call. The URL of "pacs" is left out.
func (s *site) takeStored() (stored []string) {
	s.changeArchive(func(a *fakeArchive) { stored, a.stored = a.stored, nil })
	for i := range stored {
		stored[i] = strings.TrimPrefix(stored[i], pacsURL+" ")
	}
	slices.Sort(stored)
	return stored
}

// wantArrivals lets time pass, and checks what the archives have stored since the last check.
func (s *site) wantArrivals(within time.Duration, want ...string) {
	s.Helper()
	s.wait(within)
	if got := s.takeStored(); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		s.Errorf("within %v, %d instances arrived, want %d: %.200s, want %.200s", within, len(got), len(want), fmt.Sprint(got), fmt.Sprint(want))
	}
}

// wantBacklog checks the entries, each in the form "STATE INSTANCE...". A held entry begins with its hold.
func (m *member) wantBacklog(want ...string) {
	m.Helper()
	var got []string
	for _, entry := range m.engine.List(m.Context()) {
		fields := append([]string{string(entry.State)}, entry.Instances...)
		if entry.State == StateHeld {
			fields[0] = string(entry.Hold)
		}
		if entry.UnknownJobs > 0 {
			fields = append(fields, fmt.Sprintf("%d jobs", entry.UnknownJobs))
		}
		got = append(got, strings.Join(fields, " "))
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		m.Errorf("the backlog is %.300s, want %q", fmt.Sprintf("%q", got), want)
	}
}

// resend makes a request that must succeed, and checks the number of studies that it selects.
func (m *member) resend(selection Selection, studies int) {
	m.Helper()
	if selected, err := m.engine.Resend(m.Context(), selection); err != nil || selected.Studies != studies {
		m.Errorf("Resend(%+v) = %+v, %v, want %d studies", selection, selected, err, studies)
	}
}

func (s *site) labelCount() (count int) {
	s.locked(func() {
		for _, instance := range s.db.instances {
			count += len(instance.labels)
		}
	})
	return count
}
