package resend

import (
	"fmt"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/testkit/testenv"
)

// Forward repeats every order that a stop has left open, so the stop must finish those that a user has withheld.
func TestStop_AWithheldStudyIsNotSentAfterTheRestart(t *testing.T) {
	testenv.SkipIfShort(t)
	const images = 3 * MaxOrderSize
	for name, c := range map[string]struct{ cancels, wantHeld int }{
		"one job is cancelled":    {1, images},
		"both jobs are cancelled": {2, images},
		"the study is dropped":    {0, 0},
	} {
		for _, pause := range []time.Duration{0, 6 * time.Second} {
			for _, readTime := range []time.Duration{0, time.Second} {
				t.Run(fmt.Sprintf("%s, stop after %v, reads take %v", name, pause, readTime), func(t *testing.T) {
					withForwarder(t, orthancOptions{workers: 4}, func(m *member) {
						if c.cancels == 0 { // A plain drop needs a listed study.
							m.respond(func([]string) *upload.Result { return &upload.Result{Failed: true} })
							m.receive("a.first")
							m.wait(dueTime)
							m.respond(nil)
						}
						release := m.hang("")
						m.receiveCT("a", images)
						m.wait(dueTime)
						m.withholdStudy("a", c.cancels)
						m.locked(func() { m.db.seriesReadTime = readTime })
						m.wait(pause)
						m.stop()
						release()
						m.wait(time.Minute)
						m.takeStored() // The uploads that had begun may arrive.
						m = m.start(m.orthanc.orthancOptions)
						m.wait(longWait)
						held := 0
						for _, entry := range m.listed(Selection{State: StateHeld}) {
							held += len(entry.Instances)
						}
						if sent := len(m.takeStored()); sent > 0 || held != c.wantHeld {
							m.Errorf("%d images were sent and %d are held, want 0 and %d", sent, held, c.wantHeld)
						}
					})
				})
			}
		}
	}
}

// withholdStudy cancels some of its two running jobs. If cancels is 0, it drops the study, which has one job
// because of its earlier failure.
func (m *member) withholdStudy(study string, cancels int) {
	var running []*fakeJob
	m.locked(func() {
		for _, j := range m.orthanc.jobs {
			if j.state == orthanc.JobRunning {
				running = append(running, j)
			}
		}
	})
	if len(running) != min(1+cancels, 2) {
		m.Fatalf("%d jobs are running", len(running))
	}
	for _, j := range running[:cancels] {
		m.cancelOverHTTP(j)
	}
	if cancels > 0 {
		return
	}
	if selected, err := m.engine.Drop(m.Context(), Selection{Study: study}); err != nil || selected.Studies != 1 {
		m.Fatalf("Drop returns %+v, %v", selected, err)
	}
}

const stopWarning = "the stop could not store"

// The forwarder marks the images of a cancelled job only at the stop, because its upload hangs until then.
func TestStop_ACancelOutlastsASlowDatabase(t *testing.T) {
	for _, shared := range []bool{false, true} {
		for markDelay, warnings := range map[time.Duration]int{0: 0, 2 * time.Second: 0, time.Minute: 1} {
			t.Run(fmt.Sprintf("shared %v, calls take %v", shared, markDelay), func(t *testing.T) {
				withForwarder(t, orthancOptions{shared: shared, identifier: "one"}, func(m *member) {
					release := m.hang("")
					m.receive("a.1", "a.2")
					m.wait(dueTime)
					m.cancelOverHTTP(m.runningJob())
					m.wait(5 * time.Second)
					m.locked(func() { m.orthanc.markDelay = markDelay })
					m.stop()
					if got := m.logged(stopWarning); got != warnings {
						m.Errorf("the stop has warned %d times, want %d", got, warnings)
					}
					release()
					m = m.start(m.orthanc.orthancOptions)
					m.wantArrivals(time.Minute)
					m.wantBacklog("cancelled a.1 a.2")
				})
			})
		}
	}
}

func TestStop_WarnsIfADropIsNotStored(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.listFirstImage()
		m.hang("")
		m.receive("a.1")
		m.wait(dueTime)
		m.drop("a", 1)
		m.locked(func() { m.orthanc.markDelay = time.Minute })
		if m.stop(); m.logged(stopWarning) != 1 {
			m.Error("the stop has not warned")
		}
	})
}

// The stop has lost the mark of two held images, and one of them gets a new file before the next order.
func TestStop_AHoldDoesNotKeepBackANewFile(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		release := m.hang("")
		m.receive("a.1", "a.2")
		m.wait(dueTime)
		m.cancelOverHTTP(m.runningJob())
		m.locked(func() { m.orthanc.markDelay = time.Minute })
		m.stop()
		release()
		m.store("a.2", "a.3")
		m = m.start(m.orthanc.orthancOptions)
		m.wantArrivals(time.Minute, "a.2", "a.3")
		m.wantBacklog("cancelled a.1")
	})
}
