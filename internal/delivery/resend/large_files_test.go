package resend

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/testkit/testenv"
)

// memoryForOneVideo lets an Orthanc send one video at a time, and no huge file.
const memoryForOneVideo = 150_000_000

const crashWarning = "perhaps because it ran out of memory"

// supervisor restarts the Orthancs that have been killed, as a container runtime does.
type supervisor struct {
	*site
	members   []*member
	keepsHost bool
	starts    int
	warnings  []int // It has the number of crash warnings of each Orthanc that has run out of memory.
}

// inEachDeployment runs a test with Orthancs that have memoryForOneVideo.
func inEachDeployment(t *testing.T, test func(*supervisor)) {
	t.Helper()
	for name, d := range map[string]struct {
		orthancs          int
		shared, keepsHost bool
	}{
		"SQLite":            {1, false, false},
		"shared, same host": {1, true, true},
		"shared, new host":  {1, true, false},
		"two Orthancs":      {2, true, false},
		"two, same hosts":   {2, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			if d.shared && d.orthancs == 1 {
				testenv.SkipIfShort(t)
			}
			inSite(t, func(s *site) {
				v := &supervisor{site: s, keepsHost: d.keepsHost}
				s.setLine(fakeLine{speed: 10 * tenMbit})
				for _, identifier := range numbered("orthanc%d", d.orthancs) {
					options := orthancOptions{shared: d.shared, identifier: identifier, workers: 4, memory: memoryForOneVideo, server: &forwardedPacs}
					v.members = append(v.members, v.startAnew(options))
				}
				s.wait(2 * arrivalMargin)
				test(v)
			})
		})
	}
}

func (v *supervisor) startAnew(options orthancOptions) *member {
	v.starts++
	if !v.keepsHost {
		options.host = fmt.Sprint("pod", v.starts)
	}
	return v.start(options)
}

func (v *supervisor) restart(i int, end func(*member)) {
	end(v.members[i])
	v.members[i] = v.startAnew(v.members[i].orthanc.orthancOptions)
}

func (v *supervisor) liftMemoryLimit() {
	for _, m := range v.members {
		v.locked(func() { m.orthanc.memory = 0 })
	}
}

func (m *member) isKilled() (killed bool) {
	m.locked(func() { killed = m.orthanc.killed })
	return killed
}

// wantKills lets time pass, and checks how often an Orthanc runs out of memory meanwhile.
func (v *supervisor) wantKills(within time.Duration, least, most int) {
	v.Helper()
	v.warnings = nil
	for end := time.Now().Add(within); time.Now().Before(end); v.wait(time.Second) {
		for i, m := range v.members {
			if m.isKilled() {
				v.warnings = append(v.warnings, m.logged(crashWarning))
				v.restart(i, (*member).kill)
			}
		}
	}
	if kills := len(v.warnings); kills < least || kills > most {
		v.Errorf("an Orthanc was killed %d times, want %d to %d", kills, least, most)
	}
}

// wantDistinct is like wantArrivals, but allows the duplicates that a crash can cause.
func (v *supervisor) wantDistinct(want ...string) {
	v.Helper()
	if got := slices.Compact(v.takeStored()); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		v.Errorf("%d images have arrived, want %d: %.200s", len(got), len(want), fmt.Sprint(got))
	}
}

// endSender ends and restarts the next Orthanc that runs a job.
func (v *supervisor) endSender(end func(*member)) {
	v.Helper()
	for deadline := time.Now().Add(longWait); time.Now().Before(deadline); v.wait(100 * time.Millisecond) {
		if i := slices.IndexFunc(v.members, func(m *member) bool { return m.runningJobs() > 0 }); i >= 0 {
			v.restart(i, end)
			return
		}
	}
	v.Fatal("no job runs")
}

func TestLargeFiles_AFileThatKillsOrthancIsHeld(t *testing.T) {
	for _, afterOutage := range []bool{false, true} {
		t.Run(fmt.Sprint("after an outage: ", afterOutage), func(t *testing.T) {
			inEachDeployment(t, func(v *supervisor) {
				others := append(numbered("a.ct%d", 5), "a.video", "b.1", "c.1")
				if afterOutage {
					v.members[0].receiveInOutage(3)
					time.AfterFunc(20*time.Second, func() { v.setDown(false) })
				}
				v.members[0].receive(slices.Concat(others, []string{"a.huge1", "a.huge2"})...)
				if afterOutage {
					others = append(others, numbered("s%02d.1", 3)...)
				}
				v.wantKills(10*time.Minute, crashesUntilHold, crashesUntilHold)
				if !slices.Equal(v.warnings, []int{0, 1, 1}) {
					v.Errorf("the Orthancs have warned %v times before their kills", v.warnings)
				}
				v.wantDistinct(others...)
				v.restart(0, (*member).kill)
				v.wantKills(2*time.Minute, 0, 0)
				v.members[0].wantBacklog("paused a.huge1 a.huge2")
				reason := v.members[0].engine.Summary().Servers["pacs"].HeldCause
				if !reason.Is(cause.OutOfMemory) || !strings.Contains(reason.Text, "study a, which has a file of 500 MB and needs up to 2500 MB") {
					v.Errorf("the cause is %q", reason)
				}
			})
		})
	}
}

func TestLargeFiles_TheAdviceOnMemoryOutlastsAChangeOfTheServer(t *testing.T) {
	inSite(t, func(s *site) {
		s.setLine(fakeLine{speed: 10 * tenMbit})
		v := &supervisor{site: s, members: []*member{s.start(orthancOptions{memory: memoryForOneVideo, server: &forwardedPacs})}}
		v.members[0].receive("a.huge1")
		v.wantKills(10*time.Minute, crashesUntilHold, crashesUntilHold)
		v.restart(0, (*member).kill)
		m := v.members[0]
		for _, server := range []Server{{Name: "pacs", URL: "https://new.example"}, {Name: "renamed", URL: pacsURL}} {
			m.configure(server)
			m.wantBacklog("paused a.huge1")
			for _, reason := range []cause.Cause{m.engine.List(m.Context())[0].Cause, m.engine.Summary().Servers["pacs"].HeldCause} {
				if advice := reason.Kind.AdviceIfHeld(); advice == "" || advice != cause.OutOfMemory.AdviceIfHeld() {
					m.Errorf("with %+v, the advice for %q is %q", server, reason, advice)
				}
			}
		}
	})
}

func TestLargeFiles_AResendOfAHeldFileCostsOneCrashAtMost(t *testing.T) {
	testenv.SkipIfShort(t)
	inEachDeployment(t, func(v *supervisor) {
		v.members[0].receive("a.huge1", "a.huge2")
		v.wantKills(6*time.Minute, crashesUntilHold, crashesUntilHold)
		last := len(v.members) - 1
		v.members[last].resend(Selection{}, 0)
		v.members[last].resend(Selection{Study: "a"}, 1)
		v.wantKills(5*time.Minute, 1, 1)
		v.members[0].wantBacklog("paused a.huge1 a.huge2")

		v.liftMemoryLimit()
		v.members[0].resend(Selection{Study: "a"}, 1)
		v.wait(3 * time.Minute)
		v.wantDistinct("a.huge1", "a.huge2")
		v.members[0].wantBacklog()
		if len(v.members) == 1 && v.members[0].logged(crashWarning) > 0 {
			v.Error("the log warns of a crash, although the file was sent on request")
		}
	})
}

func TestLargeFiles_TheCrashOfAUsersJobCounts(t *testing.T) {
	inSite(t, func(s *site) {
		v := &supervisor{site: s, members: []*member{s.start(orthancOptions{memory: memoryForOneVideo})}}
		gate := make(chan struct{})
		j := v.members[0].submit("pacs", nil, "a.1", "a.huge")
		v.locked(func() { j.gate = gate })
		v.wait(time.Second) // Orthanc needs a moment to read the file.
		close(gate)
		v.wantKills(2*longWait, crashesUntilHold, crashesUntilHold)
		v.wantDistinct("a.1")
		v.members[0].wantBacklog("paused a.huge")
	})
}

func TestLargeFiles_ThoseThatFailTogetherGoOneAtATime(t *testing.T) {
	inEachDeployment(t, func(v *supervisor) {
		videos := numbered("s%d.video", 10)
		v.members[0].receive(videos...)
		most := len(v.members)
		if v.members[0].orthanc.shared && !v.keepsHost { // A new host learns of the crash only when a lease expires.
			most = len(videos) / 2
		}
		v.wantKills(6*time.Minute, 1, most)
		v.wantDistinct(videos...)
		v.members[0].wantBacklog()
	})
}

func TestLargeFiles_TwoUnrelatedCrashesHoldNothing(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, images := range map[string][]string{"one video": {"a.video"}, "videos": numbered("s%d.video", 8), "MR": numbered("s%02d.mr", 50)} {
		t.Run(name, func(t *testing.T) {
			inEachDeployment(t, func(v *supervisor) {
				v.liftMemoryLimit()
				v.members[0].receive(images...)
				for _, end := range []string{"stop", "crash", "stop", "crash"} {
					v.endSender(waysToEnd[end])
				}
				v.wait(longWait)
				v.wantDistinct(images...)
				v.members[0].wantBacklog()
			})
		})
	}
}

func TestLargeFiles_ACrashDoesNotCountAgainstALaterFile(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.receive("a.1")
		m.wantArrivals(dueTime, "a.1")
		m = m.restartAfter((*member).kill)
		m.wait(3 * time.Second)
		m.receive("b.video")
		m.wantArrivals(dueTime, "b.video")
		if m.logged(crashWarning) > 0 {
			t.Error("the log blames the file")
		}
	})
}

// A stop cancels a queued job, and need not settle it.
func TestLargeFiles_AStopIsNoCrash(t *testing.T) {
	for _, shared := range []bool{false, true} {
		withOrthanc(t, orthancOptions{shared: shared}, func(m *member) {
			m.fail("a.video")
			for range crashesUntilHold {
				m.occupyWorkers(2)
				m.resend(Selection{Study: "a"}, 1)
				m.wait(2 * time.Second)
				m = m.restartAfter((*member).stop)
			}
			m.wait(longWait)
			if arrived := m.arrivals(); !slices.Contains(arrived, "a.video") || m.logged(crashWarning) > 0 {
				m.Errorf("shared %v: %v have arrived, with %d warnings", shared, arrived, m.logged(crashWarning))
			}
		})
	}
}

func TestLargeFiles_AnArchiveThatHangsKeepsNoneFromAnother(t *testing.T) {
	hung := Server{Name: "other", URL: otherURL, Forward: true}
	for name, c := range map[string]struct {
		shared bool
		end    func(*member)
	}{
		"a restart on a shared database": {true, (*member).stop},
		"one crash":                      {false, (*member).kill},
	} {
		t.Run(name, func(t *testing.T) {
			withForwarder(t, orthancOptions{shared: c.shared, workers: 4, secondServer: &hung}, func(m *member) {
				m.receive("first.1") // Only an Orthanc that has sent something can have crashed because of it.
				m.wantArrivals(dueTime, "first.1", otherURL+" first.1")
				m.hang(hung.URL)
				videos := numbered("s%d.video", 5)
				m.receive(videos...)
				m = m.restartAfter(c.end)
				m.wantArrivals(100*time.Second, videos...)
			})
		})
	}
}

// The database is busy during each stop, so the job that was running is not settled.
func TestLargeFiles_SlowStopsHoldNothing(t *testing.T) {
	testenv.SkipIfShort(t)
	const busyTime = 10 * time.Second
	for name, c := range map[string]struct {
		isListed  bool
		markDelay time.Duration
	}{
		"an order":                   {},
		"an order whose lease stays": {markDelay: busyTime},
		"a listed file":              {isListed: true},
	} {
		t.Run(name, func(t *testing.T) {
			inEachDeployment(t, func(v *supervisor) {
				v.setDown(c.isListed)
				v.members[0].receive("a.video")
				if c.isListed {
					v.wait(dueTime)
					v.setDown(false)
				}
				release := v.hang("")
				warnings := 0
				for range 4 {
					v.endSender(func(m *member) {
						v.wait(3 * time.Second)
						v.locked(func() {
							m.orthanc.instanceDelay = busyTime
							m.orthanc.markDelay = c.markDelay
						})
						m.stop()
						warnings += m.logged(crashWarning)
					})
				}
				release()
				v.wait(longWait)
				v.wantDistinct("a.video")
				v.members[0].wantBacklog()
				// The lease of an order that a stop had no time to release looks like that of a crash.
				mayLeaveLease := !c.isListed && (c.markDelay > 0 || len(v.members) > 1)
				if warnings > 0 && !mayLeaveLease {
					v.Errorf("the log has warned of a crash %d times", warnings)
				}
			})
		})
	}
}

// A script that deletes a study after its job must not meet a divided study because of one restart.
func TestLargeFiles_OneRestartDividesNoStudy(t *testing.T) {
	for name, end := range waysToEnd {
		t.Run(name, func(t *testing.T) {
			inEachDeployment(t, func(v *supervisor) {
				v.members[0].receive("a.1", "a.video1", "a.video2")
				v.endSender(end)
				v.wait(3 * time.Minute)
				v.wantDistinct("a.1", "a.video1", "a.video2")
				if sizes := v.takeTraffic().jobSizes; slices.Min(sizes) != 3 {
					v.Errorf("the jobs had these sizes: %v", sizes)
				}
			})
		})
	}
}

func TestLargeFiles_NormalForwardingWritesNoMoreThanForSmallOnes(t *testing.T) {
	for _, shared := range []bool{false, true} {
		writes := map[string]int{}
		for _, kind := range []string{"ct", "video"} {
			withForwarder(t, orthancOptions{shared: shared}, func(m *member) {
				m.wait(2 * arrivalMargin)
				for _, image := range numbered("s%d."+kind, 5) {
					m.receive(image)
					m.wantArrivals(dueTime, image)
				}
				m.locked(func() { writes[kind] = m.db.writes })
			})
		}
		if writes["video"] > writes["ct"] {
			t.Errorf("shared %v: the writes are %v", shared, writes)
		}
	}
}

func TestLargeFiles_AJobIsStoredBeforeItIsSubmitted(t *testing.T) {
	for _, shared := range []bool{false, true} {
		withOrthanc(t, orthancOptions{shared: shared}, func(m *member) {
			m.fail("a.video")
			var journals, metadata string
			m.locked(func() {
				m.orthanc.beforeSubmit = func() {
					m.locked(func() {
						journals = fmt.Sprint(m.db.properties)
						metadata = fmt.Sprint(m.db.metadata)
					})
				}
			})
			m.wantArrivals(longWait, "a.video")
			m.locked(func() {
				const field = `"large_job":true`
				if !strings.Contains(journals, field) || strings.Contains(metadata, field) != shared {
					m.Errorf("at the submission, the database had %s and %s", journals, metadata)
				}
			})
		})
	}
}
