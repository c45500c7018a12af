//go:build chaos

package resend

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/testkit/compattest"
)

// The tests in this file fail because of a count, never because of a time. They print the times.
// They still need an idle machine, because periodic writes count as the jobs' cost, and a slow run has more of them.

var (
	jobsFlag    = flag.Int("resend.jobs", 20_000, "jobs during the outage; a tenth of them is the baseline")
	sendsFlag   = flag.Int("resend.sends", 2000, "successful sends with each build")
	workersFlag = flag.Int("resend.workers", 50, "Orthanc's ConcurrentJobs in the load tests")
)

const (
	instancesPerStudy = 100
	// clients is the number of requests that are made to Orthanc at a time.
	clients = 4
	// loadTimeout bounds each wait for Orthanc to catch up.
	loadTimeout = 20 * time.Minute
)

// cost is what a number of jobs has taken.
type cost struct {
	elapsed, processor     time.Duration // Processor is the time of Orthanc's process, which includes the plugin.
	transactions, walBytes float64       // PostgreSQL's writing transactions, and the growth of its write-ahead log
}

func TestLoad_JobsDuringAnOutageAllArriveAtConstantCost(t *testing.T) {
	counts := []int{*jobsFlag / 10, *jobsFlag}
	var perJob []cost
	table := "per job:\n| jobs | ms | processor time, ms | writing transactions | bytes written |\n|---|---|---|---|---|\n"
	for _, count := range counts {
		if !t.Run(strconv.Itoa(count), func(t *testing.T) {
			total, jobs := measureOutage(t, count), time.Duration(count)
			c := cost{total.elapsed / jobs, total.processor / jobs, total.transactions / float64(count), total.walBytes / float64(count)}
			perJob = append(perJob, c)
			table += fmt.Sprintf("| %d | %.1f | %.1f | %.2f | %.0f |\n", count, milliseconds(c.elapsed), milliseconds(c.processor), c.transactions, c.walBytes)
		}) {
			return
		}
	}
	t.Log(table)
	if len(perJob) == 2 && (perJob[1].transactions > 2*perJob[0].transactions || perJob[1].walBytes > 2*perJob[0].walBytes) {
		t.Errorf("a job writes more than twice as much with %d jobs as with %d", counts[1], counts[0])
	}
}

// measureOutage sends each instance as its own job while the archive is down. It returns the cost
// until all instances are listed and labelled, and then checks that one resend delivers them.
func measureOutage(t *testing.T, jobs int) cost {
	t.Helper()
	s := newSite(t)
	s.StartDatabase()
	m, a := s.startLoadMember()
	ids := m.storeInstances(jobs)
	a.SetMode(t, stow.Down)

	query := func(sql string) float64 {
		number, err := s.Database.QueryNumber(t.Context(), sql)
		must(t, err)
		return number
	}
	began := time.Now()
	measure := func() cost {
		return cost{time.Since(began), m.processorTime(), query("SELECT txid_current()"), query("SELECT pg_current_wal_insert_lsn() - '0/0'")}
	}
	before := measure()
	m.submitEach(ids)
	testsite.Await(t, loadTimeout, func() error {
		if waiting := m.countWaiting(); waiting != jobs {
			return fmt.Errorf("%d of %d instances are listed", waiting, jobs)
		}
		const ofInstances = "SELECT count(*) FROM labels JOIN resources ON id = internalid WHERE resourcetype = 3" // Studies have labels too.
		if labels := query(ofInstances); int(labels) != jobs {
			return fmt.Errorf("%v of %d instances are labelled", labels, jobs)
		}
		return nil
	})
	after := measure()

	a.SetMode(t, stow.Healthy)
	recovered := time.Now()
	m.Resend()
	testsite.Await(t, loadTimeout, func() error {
		if arrived, waiting := a.CountStored(), m.countWaiting(); arrived != jobs || waiting != 0 {
			return fmt.Errorf("%d of %d instances have arrived, and %d are listed", arrived, jobs, waiting)
		}
		return nil
	})
	t.Logf("all %d instances have arrived %.0f s after the resend", jobs, time.Since(recovered).Seconds())
	return cost{after.elapsed - before.elapsed, after.processor - before.processor, after.transactions - before.transactions, after.walBytes - before.walBytes}
}

func TestLoad_SuccessfulSendsComparedWithTheReleasedBuild(t *testing.T) {
	t.Run("one Orthanc", func(t *testing.T) { compareSuccessfulSends(t, 1) })
	t.Run("three Orthancs on one database", func(t *testing.T) { compareSuccessfulSends(t, 3) })
}

// loadedBuild is a site that runs one build of the plugin, with the instances that it is to send.
type loadedBuild struct {
	members []*member
	archive *stow.Archive
	ids     []string
	total   cost
}

func startLoadedBuild(t *testing.T, plugin string, members int) *loadedBuild {
	t.Helper()
	s, b := newSite(t), &loadedBuild{}
	s.Plugin = plugin
	if members > 1 {
		s.StartDatabase()
	}
	first, a := s.startLoadMember()
	b.members, b.archive = []*member{first}, a
	for n := 1; n < members; n++ {
		b.members = append(b.members, s.startMember(fmt.Sprint("orthanc", n), 0))
	}
	b.ids = first.storeInstances(*sendsFlag)
	return b
}

func (b *loadedBuild) processorTime() (sum time.Duration) {
	for _, m := range b.members {
		sum += m.processorTime()
	}
	return sum
}

// send sends the instances in a range, each as its own job, and adds the cost to the total.
func (b *loadedBuild) send(t *testing.T, from, to int) {
	t.Helper()
	began := time.Now()
	b.total.processor -= b.processorTime()
	for n, m := range b.members {
		m.submitEach(b.ids[from+(to-from)*n/len(b.members) : from+(to-from)*(n+1)/len(b.members)])
	}
	for b.archive.CountStored() < to && time.Since(began) < loadTimeout {
		time.Sleep(2 * time.Millisecond)
	}
	b.total.elapsed += time.Since(began)
	if arrived := b.archive.CountStored(); arrived != to {
		t.Fatalf("%d of %d instances have arrived", arrived, to)
	}
	time.Sleep(time.Second) // The work after the last upload counts as processor time, too.
	b.total.processor += b.processorTime()
}

func compareSuccessfulSends(t *testing.T, members int) {
	builds := []*loadedBuild{startLoadedBuild(t, compattest.Previous(t).Plugin, members), startLoadedBuild(t, os.Getenv(pluginVar), members)}
	const turns = 10 // The builds take turns, so that other load on the machine hits both alike.
	for turn := range turns {
		for _, b := range []*loadedBuild{builds[turn%2], builds[1-turn%2]} {
			b.send(t, *sendsFlag*turn/turns, *sendsFlag*(turn+1)/turns)
		}
	}
	released, current := builds[0].total, builds[1].total
	t.Logf("%d sends:\n| | released | current | ratio |\n|---|---|---|---|\n| s | %.1f | %.1f | %.2f |\n| processor time, s | %.1f | %.1f | %.2f |",
		*sendsFlag, released.elapsed.Seconds(), current.elapsed.Seconds(), current.elapsed.Seconds()/released.elapsed.Seconds(),
		released.processor.Seconds(), current.processor.Seconds(), current.processor.Seconds()/released.processor.Seconds())
	for _, m := range builds[1].members {
		if list := m.listUnsent(); len(list) != 0 {
			t.Errorf("%s lists studies although all have arrived: %+v", m.Name, list)
		}
	}
	if received := builds[1].archive.CountReceived(); received != *sendsFlag {
		t.Errorf("the archive has received %d instances, want each of the %d once", received, *sendsFlag)
	}
}

// startLoadMember starts an Orthanc with many job workers, because a STOW job occupies its worker
// for half a second, however small it is. That wait would hide the cost of the plugin.
func (s *site) startLoadMember() (*member, *stow.Archive) {
	archive := s.AddServer(mainServer, false)
	s.Settings["ConcurrentJobs"] = *workersFlag
	return s.startMember("orthanc", 0), archive
}

// storeInstances returns Orthanc's ids of new instances.
func (m *member) storeInstances(count int) []string {
	m.t.Helper()
	ids := make([]string, count)
	for n := range ids { // Parallel imports conflict in PostgreSQL, which makes them slower.
		stored, err := m.store(m.t.Context(), newInstance(n/instancesPerStudy+1, n%instancesPerStudy+1))
		must(m.t, err)
		ids[n] = stored.ID
	}
	return ids
}

// submitEach submits one job per instance.
func (m *member) submitEach(ids []string) {
	m.t.Helper()
	var wg sync.WaitGroup
	errs := make([]error, clients)
	for client := range clients {
		wg.Go(func() {
			for n := client; n < len(ids) && errs[client] == nil; n += clients {
				_, errs[client] = m.Submit(m.t.Context(), mainServer, ids[n])
			}
		})
	}
	wg.Wait()
	must(m.t, errors.Join(errs...))
}

// countWaiting returns the number of waiting instances without causing a read of the database.
func (m *member) countWaiting() int {
	m.t.Helper()
	var status struct {
		Data struct {
			Backlog struct{ Waiting struct{ Instances int } }
		}
	}
	m.get("/dicomweb-oauth/status", &status)
	return status.Data.Backlog.Waiting.Instances
}

// processorTime returns the sum of utime and stime in proc_pid_stat(5).
func (m *member) processorTime() time.Duration {
	m.t.Helper()
	const tick = 10 * time.Millisecond // USER_HZ is 100 on all platforms that Orthanc runs on.
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", m.Pid))
	must(m.t, err)
	_, afterName, _ := strings.Cut(string(stat), ") ")
	fields := strings.Fields(afterName)
	user, userErr := strconv.Atoi(fields[11])
	system, systemErr := strconv.Atoi(fields[12])
	must(m.t, cmp.Or(userErr, systemErr))
	return time.Duration(user+system) * tick
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }
