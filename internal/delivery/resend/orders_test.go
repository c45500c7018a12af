package resend

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/delivery/resend/schedule"
	"orthanc-oauth/internal/domain/upload"
)

var forwardedPacs = Server{Name: "pacs", URL: pacsURL, Forward: true}

// withForward runs a test with an Orthanc that has Forward for "pacs", and "Resend" off.
func withForward(t *testing.T, options orthancOptions, test func(*member)) {
	t.Helper()
	options.manual = true
	withOrthanc(t, options, func(m *member) {
		m.configure(forwardedPacs, Server{Name: "other", URL: otherURL})
		test(m)
	})
}

// orderResult is "open" or "settled".
type orderResult struct{ atomic.Value }

// deliver orders images of one study, and stores those that do not exist.
func (m *member) deliver(images ...string) *orderResult {
	m.store(images...)
	return m.order(Order{Images: images})
}

func (m *member) order(o Order) *orderResult {
	result := new(orderResult)
	result.Store("open")
	o.To = forwardedPacs
	o.Study = studyOf(o.Images[0])
	o.DueAt = time.Now()
	o.Done = func() {
		if result.Swap("settled") != "open" {
			m.Error("Done was called twice")
		}
	}
	m.engine.Deliver(o)
	return result
}

func (m *member) wantResult(result *orderResult, within time.Duration, want string) {
	m.Helper()
	m.wait(within)
	if got := result.Load(); got != want {
		m.Errorf("after %v, the order is %s, want %s", within, got, want)
	}
}

func TestOrder_ThatSucceedsWritesNoLabel(t *testing.T) {
	for _, dicomWeb := range []string{"", "1.20"} {
		withForward(t, orthancOptions{dicomWeb: dicomWeb}, func(m *member) {
			m.wantResult(m.deliver("a.1", "a.2"), time.Second, "settled")
			m.wantArrivals(longWait, "a.1", "a.2")
			m.wantBacklog()
			if m.labelCount() > 0 {
				m.Error("an image has a label")
			}
		})
	}
}

func TestOrder_ThatFailsIsListedAndResentAlthoughResendIsOff(t *testing.T) {
	withForward(t, orthancOptions{}, func(m *member) {
		m.respondWith(map[string]upload.Outcome{"a.1": upload.OutcomeStored, "a.3": upload.OutcomeRefused})
		m.wantResult(m.deliver("a.1", "a.2", "a.3"), time.Second, "settled")
		m.submit("other", nil, "b")
		m.wait(time.Second)
		m.wantBacklog("waiting a.2", "refused a.3", "waiting b.1")
		m.respond(nil)
		m.wantArrivals(longWait, "a.1", "a.2")
	})
}

func TestOrder_IsSettledOnlyWhenItsFailureIsStored(t *testing.T) {
	for name, options := range map[string]orthancOptions{"journal": {noLabels: true}, "labels": {shared: true, identifier: "first"}} {
		t.Run(name, func(t *testing.T) {
			withForward(t, options, func(m *member) {
				m.setDown(true)
				m.store("a.1")
				done := make(chan struct{})
				m.engine.Deliver(Order{To: forwardedPacs, Study: "a", Images: []string{"a.1"}, Done: func() {
					m.locked(func() { m.orthanc.killed = true })
					close(done)
				}})
				<-done
				m.kill()
				options.identifier = strings.Replace(options.identifier, "first", "second", 1)
				m.start(options).wantBacklog("waiting a.1")
			})
		})
	}
}

// Package forward marks each order that is settled, so its images must be in the list after the restart.
func TestOrder_IsNotSettledAfterTheJournalHasClosed(t *testing.T) {
	for stopAfter := time.Second; stopAfter < 1600*time.Millisecond; stopAfter += 100 * time.Millisecond {
		withForward(t, orthancOptions{slowWrites: true}, func(m *member) {
			results := map[string]*orderResult{}
			for _, study := range numbered("s%d", 400) {
				m.store(study)
				results[study] = m.order(Order{Images: []string{study + ".1"}, ListOnly: true})
			}
			time.Sleep(stopAfter)
			// A stop closes the journal just before it ends the workers. The test lengthens that moment.
			if err := m.engine.rt.Journal.Close(false); err != nil {
				m.Fatal(err)
			}
			time.Sleep(400 * time.Millisecond)
			m = m.restartAfter((*member).kill)
			for _, entry := range m.engine.List(m.Context()) {
				delete(results, entry.Study)
			}
			for study, result := range results {
				if result.Load() == "settled" {
					m.Fatalf("stop after %v: study %s was settled, but is not listed", stopAfter, study)
				}
			}
		})
	}
}

// The tracker reads the job before the worker has Orthanc's response, and so knows only the server's name.
func TestOrder_IsHeldIfTheURLChangesDuringItsSubmission(t *testing.T) {
	withForward(t, orthancOptions{}, func(m *member) {
		m.locked(func() {
			m.orthanc.beforeSubmit = func() { m.configure(Server{Name: "pacs", URL: otherURL, Forward: true}) }
			m.orthanc.onSubmit = func() { time.Sleep(time.Microsecond) }
		})
		m.deliver("a.1")
		m.wantArrivals(longWait)
		m.wantBacklog("url_changed a.1")
	})
}

func TestOrder_IsNotDelayedByFilesThatOrthancCannotRead(t *testing.T) {
	withForward(t, orthancOptions{}, func(m *member) {
		damaged := numbered("damaged%d.1", 5)
		m.locked(func() { m.orthanc.unreadableFiles = map[string]bool{} })
		for _, image := range damaged {
			m.locked(func() { m.orthanc.unreadableFiles[image] = true })
			m.wantResult(m.deliver(image), time.Second, "settled")
		}
		m.wait(longWait) // Their resends fail too.
		m.deliver("good.1")
		m.wantArrivals(2*time.Second, "good.1")
	})
}

func TestOrder_ThatAnEndOfOrthancInterruptsLeavesNoTrace(t *testing.T) {
	for name, end := range waysToEnd {
		t.Run(name, func(t *testing.T) {
			withForward(t, orthancOptions{}, func(m *member) {
				m.hang("")
				result := m.deliver("a.1")
				m.wait(2 * time.Second)
				m.restartAfter(end).wantBacklog()
				if result.Load() == "settled" {
					m.Error("the order is settled")
				}
			})
		})
	}
}

func TestOrder_WhoseJobIsCancelledIsHeld(t *testing.T) {
	withForward(t, orthancOptions{}, func(m *member) {
		release := m.hang("")
		result := m.deliver("a.1")
		m.wait(time.Second)
		m.cancelOverHTTP(m.runningJob())
		m.setDown(true)
		release()
		m.wantResult(result, 5*time.Second, "settled")
		m.wantBacklog("cancelled a.1")
	})
}

func TestOrder_WithoutAJob(t *testing.T) {
	withForward(t, orthancOptions{}, func(m *member) {
		m.store("a.1", "b.1")
		m.wantResult(m.order(Order{Images: []string{"a.1", "a.deleted"}, ListOnly: true}), time.Second, "settled")
		m.locked(func() { m.orthanc.unsendable = "b.1" })
		m.wantResult(m.order(Order{Images: []string{"b.1", "b.deleted"}}), time.Second, "settled")
		m.store("c.1")
		m.wantResult(m.order(Order{Images: []string{"c.1"}, ListOnly: true, RolledBack: true}), time.Second, "settled")
		m.wantResult(m.order(Order{Images: []string{"c.1", "c.gone"}, ListOnly: true, RolledBack: true}), time.Second, "settled")
		m.wantBacklog("waiting a.1", "lost a.deleted", "waiting b.1", "lost b.deleted", "lost c.gone")
		if m.uploadCount() > 0 {
			m.Error("there was an upload")
		}
	})
}

func TestOrder_ThatIsTooLargeIsSentInPartsAtOnce(t *testing.T) {
	withForward(t, orthancOptions{}, func(m *member) {
		m.respond(func(instances []string) *upload.Result {
			if len(instances) > 2 {
				return &upload.Result{Failed: true, TooLarge: true, Others: upload.OutcomeRefused}
			}
			return nil
		})
		m.deliver(numbered("a.%d", 8)...)
		m.wantArrivals(schedule.ShortRetryDelay/2, numbered("a.%d", 8)...)
	})
}

func TestOrder_WaitsForAJobThatMayHaveTheOldFileAndDelaysNoOther(t *testing.T) {
	withForward(t, orthancOptions{}, func(m *member) {
		release := m.hang("a")
		m.send("a")
		result := m.deliver("a.1")
		m.wait(time.Minute)
		if m.uploadCount() != 1 {
			m.Errorf("%d uploads", m.uploadCount())
		}
		m.deliver("b.1")
		m.wantArrivals(time.Second, "b.1")
		release()
		m.wantResult(result, 2*time.Second, "settled")
		m.wantArrivals(0, "a.1", "a.1")
	})
}

func TestOrders_AndResendsTakeTurns(t *testing.T) {
	withForward(t, orthancOptions{}, func(m *member) {
		m.fail(numbered("old%d", 20)...)
		m.wait(retryDelay)
		m.takeStored()
		for _, image := range numbered("new%d.1", 20) {
			m.deliver(image)
		}
		m.wait(5 * time.Second)
		stored := m.takeStored()
		orders := len(slices.DeleteFunc(slices.Clone(stored), func(id string) bool { return strings.HasPrefix(id, "old") }))
		if orders < 4 || len(stored)-orders < 4 {
			m.Errorf("these have arrived: %v", stored)
		}
	})
}

func TestAutomaticJobs_LeaveAWorkerFreeWhileUploadsHang(t *testing.T) {
	for _, c := range []struct{ workers, forwarding, want int }{{2, 1, 1}, {4, 1, 2}, {4, 2, 1}, {5, 2, 2}} {
		withForward(t, orthancOptions{workers: c.workers}, func(m *member) {
			m.configure(forwardedPacs, Server{Name: "other", URL: otherURL, Forward: c.forwarding == 2})
			m.fail(numbered("old%d", 5)...)
			m.send("good")
			before := m.uploadCount()
			m.hang("")
			for _, image := range numbered("new%d.1", 5) {
				m.deliver(image)
			}
			m.wait(longWait)
			if got := m.uploadCount() - before; got != c.want {
				m.Errorf("%+v: %d uploads hang", c, got)
			}
		})
	}
}

func TestResend_SendsAFileAgainThatWasOverwrittenDuringItsUpload(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.fail("a.1", "a.2")
		release := m.hang("")
		m.resend(Selection{}, 1)
		m.wait(time.Second)
		m.store("a.1")
		release()
		m.wantArrivals(5*time.Second, "a.1", "a.1", "a.2")
		m.wantBacklog()
		if progress := m.engine.Progress(); progress.Confirmed != 2 || progress.Failed+progress.Remaining > 0 {
			m.Errorf("the progress is %+v", progress)
		}
	})
}

func TestSetAutomatic_AppliesAtOnce(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.fail("a")
		m.wantArrivals(longWait)
		m.engine.SetAutomatic(true)
		m.wantArrivals(2*time.Second, "a.1")
		m.engine.SetAutomatic(false)
		m.fail("b")
		m.wantArrivals(longWait)
	})
}

// The submission of the first part fails, so it waits while the second part is sent.
func TestOrder_CannotBeWithdrawnAfterAPartWasSent(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.learnSize()
		images := numbered("a.ct%02d", 30)
		m.store(images...)
		m.locked(func() {
			m.db.changes = m.db.changes[:len(m.db.changes)-len(images)] // The forwarder must not order them too.
			m.orthanc.panicsAt = "/dicom-web/servers/pacs/stow"
		})
		var doneCalls atomic.Int32
		withdraw := m.engine.Deliver(Order{To: forwardedPacs, Study: "a", Images: images, Done: func() { doneCalls.Add(1) }})
		m.wait(time.Second)
		m.locked(func() { m.orthanc.panicsAt = "" })
		m.setLine(fakeLine{})
		m.wantArrivals(runloop.ErrorPause+2*time.Second, images[20:]...)
		if withdraw(nil) {
			m.Error("the order was withdrawn")
		}
		if m.wantArrivals(time.Minute, images[:20]...); doneCalls.Load() != 1 {
			m.Errorf("Done was called %d times", doneCalls.Load())
		}
	})
}
