//go:build chaos

package resend

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/ops/diagnosis"
)

var (
	seedFlag   = flag.Uint64("resend.seed", 0, "seed of the random test; 0 chooses one")
	eventsFlag = flag.Int("resend.events", 100, "number of events, each with two new studies")
	pauseFlag  = flag.Duration("resend.pause", 12*time.Minute, "how long jobs stay paused after the events; the plugin keeps other uploads for up to 11 minutes")
)

const (
	mainServer  = "pacs" // Its Url changes.
	otherServer = "cloud"
	// listTimeout covers the 45 s after which an Orthanc adopts the journal of one that was killed.
	listTimeout = 75 * time.Second
	// idleTimeout bounds the wait for all jobs to end.
	idleTimeout = 5 * time.Minute
)

// run is the state of the random test.
type run struct {
	*site
	random  *rand.Rand
	judge   *judge
	members []*member
	spare   *stow.Archive // The main server's next Url leads to it.
	studies []*study

	sharedIdentifier bool // All members have the same DatabaseServerIdentifier.
	identifiers      int
}

func TestRandom_EveryInstanceArrivesOrIsListed(t *testing.T) {
	seed := cmp.Or(*seedFlag, 1+rand.Uint64N(1_000_000))
	t.Logf("seed %d", seed)
	r := newRun(t, seed, os.Getenv(pluginVar), true)
	for number, e := range r.drawEvents(*eventsFlag) {
		t.Logf("%s event %d: %s", time.Now().Format("15:04:05.000"), number+1, e.name)
		e.apply(r, r.storeStudy(), r.storeStudy())
		r.sleepUpTo(500 * time.Millisecond)
	}

	r.pauseForLong(*pauseFlag)

	r.judgeTheEnd()
}

// judgeTheEnd checks that every instance has arrived or is listed, and that the listed ones can be delivered.
func (r *run) judgeTheEnd() {
	r.endJobs()
	listErr := testsite.Poll(listTimeout, func() error { return r.judge.checkListed(r.lists()) })
	r.T.Logf("after the events: %s", r.judge.summary())
	if err := errors.Join(listErr, r.judge.checkUploads()); err != nil {
		r.T.Fatalf("after the events:\n%v", err)
	}

	r.resendEverything()
	r.T.Logf("after the last resend: %s", r.judge.summary())
	if err := errors.Join(r.judge.checkListed(r.lists()), r.judge.checkDelivered(), r.judge.checkUploads()); err != nil {
		r.T.Fatalf("after the last resend:\n%v", err)
	}
}

// newRun starts three Orthancs. With an even seed, they have the same DatabaseServerIdentifier.
func newRun(t *testing.T, seed uint64, plugin string, hidesLabels bool) *run {
	t.Helper()
	r := &run{site: newSite(t), random: rand.New(rand.NewPCG(seed, 0)), judge: &judge{}, sharedIdentifier: seed%2 == 0}
	r.StartDatabase()
	r.Plugin = plugin
	if hidesLabels {
		r.addPythonScript(labelHider)
	}
	r.Settings["MaximumStorageCacheSize"] = 0 // Otherwise Orthanc would not miss a file.
	for _, name := range []string{"archive A", "archive B", "archive C"} {
		r.judge.archives = append(r.judge.archives, r.StartArchive(name))
	}
	r.connect(mainServer, r.judge.archives[0])
	r.connect(otherServer, r.judge.archives[1])
	r.spare = r.judge.archives[2]
	for range 3 {
		r.members = append(r.members, r.startMember(r.newIdentifier(), 0))
	}
	return r
}

func (r *run) newIdentifier() string {
	if !r.sharedIdentifier {
		r.identifiers++
	}
	return fmt.Sprintf("orthanc%d", r.identifiers)
}

// drawEvents returns events in random order. Even a short run has one event of each kind.
func (r *run) drawEvents(count int) []event {
	events := allEvents()
	var deck []event
	for _, e := range events {
		deck = append(deck, slices.Repeat([]event{e}, e.count-1)...)
	}
	for len(events) < count {
		shuffle(r.random, deck)
		events = append(events, deck...)
	}
	events = events[:count]
	shuffle(r.random, events)
	return events
}

// storeStudy stores a new study of one to five instances.
func (r *run) storeStudy() *study {
	m, s := r.anyMember(), &study{number: len(r.studies) + 1}
	for number := range 1 + r.random.IntN(5) {
		instance := newInstance(s.number, number+1)
		stored, err := m.store(r.T.Context(), instance)
		must(r.T, err)
		s.id, s.patient, s.ids, s.uids = stored.ParentStudy, stored.ParentPatient, append(s.ids, stored.ID), append(s.uids, instance.SOP)
	}
	r.studies = append(r.studies, s)
	return s
}

// send submits a job that names the study, its patient, or some of its instances.
func (r *run) send(m *member, server string, s *study) *intent {
	i := &intent{study: s, uids: s.uids, server: server, archives: []*stow.Archive{r.Archive(server)}, member: m}
	level, resources := pick(r.random, []string{"study", "study", "patient", "instances"}), []string{s.id}
	switch level {
	case "patient":
		resources = []string{s.patient}
	case "instances":
		count := 1 + r.random.IntN(len(s.ids))
		resources, i.uids = s.ids[:count], s.uids[:count]
	}
	s.unnamed = s.unnamed || level != "study"
	var err error
	i.job, err = m.Submit(r.T.Context(), server, resources...)
	must(r.T, err)
	r.judge.intents = append(r.judge.intents, i)
	s.note("job %s of %s sends %d instances, named by %s, to %s (%s)", i.job, m.Name, len(i.uids), level, server, i.archives[0].Name)
	return i
}

func (r *run) sendAnywhere(studies ...*study) {
	for _, s := range studies {
		r.send(r.anyMember(), r.anyServer(), s)
	}
}

func (r *run) anyMember() *member { return pick(r.random, r.members) }

func (r *run) anyServer() string { return pick(r.random, []string{mainServer, otherServer}) }

// anyUnsentStudy returns a study that still exists and has not arrived, or else the fallback. It
// draws one number in any case, so that timing does not change the later events of a seed.
func (r *run) anyUnsentStudy(fallback *study) *study {
	position := r.random.Float64()
	var unsent []*study
	for key := range r.judge.missing() {
		if !key.study.deleted {
			unsent = append(unsent, key.study)
		}
	}
	if len(unsent) == 0 {
		return fallback
	}
	slices.SortFunc(unsent, func(a, b *study) int { return a.number - b.number })
	return unsent[int(position*float64(len(unsent)))]
}

func (r *run) sleepUpTo(limit time.Duration) {
	time.Sleep(time.Duration(r.random.Int64N(int64(limit))))
}

func (r *run) lists() (lists [][]diagnosis.UnsentStudy) {
	for _, m := range r.members {
		lists = append(lists, m.listUnsent())
	}
	return lists
}

// endJobs lets all open jobs fail, and waits for that.
func (r *run) endJobs() {
	for _, a := range r.judge.archives {
		a.SetMode(r.T, stow.Failing)
	}
	testsite.Await(r.T, idleTimeout, func() (err error) {
		for _, m := range r.members {
			for _, job := range m.openJobs() {
				if job.State == "Paused" {
					m.controlJob(job.ID, "resume")
				}
				err = fmt.Errorf("job %s of %s is %s", job.ID, m.Name, job.State)
			}
		}
		return err
	})
}

// resendEverything acts as the operator after the archives have recovered, with an upload limit. It resends what waits
// for each of the main server's two Urls, and then selects the held studies that are still wanted.
func (r *run) resendEverything() {
	for _, a := range r.judge.archives {
		a.SetMode(r.T, stow.Limited)
	}
	r.resendWaiting()
	r.switchMainServer()
	r.resendWaiting()
	if err := r.judge.checkUploads(); err != nil {
		return // A selection would excuse a study that has gone to the wrong archive.
	}
	m, missing := r.anyMember(), r.judge.missing()
	for _, entry := range m.listUnsent() {
		index := slices.IndexFunc(r.studies, func(s *study) bool { return s.id == entry.Study })
		if entry.State != "held" || index < 0 || missing[transfer{entry.Server, r.studies[index]}] == nil {
			continue
		}
		s := r.studies[index]
		delete(missing, transfer{entry.Server, s})
		s.note("is held (%s), and the operator selects it", entry.Hold)
		r.judge.allowArchive(r.Archive(entry.Server), func(i *intent) bool { return i.study == s && i.server == entry.Server })
		m.post("/dicomweb-oauth/unsent/resend", map[string]string{"server": entry.Server, "study": s.id}, nil)
	}
	r.resendWaiting()
}

// resendWaiting repeats a plain resend until no member lists a study that it would send.
func (r *run) resendWaiting() {
	testsite.Await(r.T, idleTimeout, func() error {
		for _, m := range r.members {
			list := m.listUnsent()
			index := slices.IndexFunc(list, func(e diagnosis.UnsentStudy) bool { return e.State == "waiting" || e.Hold == "refused" })
			if index < 0 {
				continue
			}
			if !slices.ContainsFunc(list, func(e diagnosis.UnsentStudy) bool { return e.Sending }) {
				m.Resend()
			}
			return fmt.Errorf("%s still lists %+v", m.Name, list[index])
		}
		return nil
	})
}

func pick[T any](random *rand.Rand, choices []T) T { return choices[random.IntN(len(choices))] }

func shuffle[T any](random *rand.Rand, items []T) {
	random.Shuffle(len(items), func(a, b int) { items[a], items[b] = items[b], items[a] })
}
