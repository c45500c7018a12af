package resend

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
)

// occupyWorkers stands for other jobs of Orthanc, such as C-STOREs or ZIP files.
func (m *member) occupyWorkers(count int) (release func()) {
	m.locked(func() { m.orthanc.running += count })
	return func() {
		m.locked(func() {
			m.orthanc.running -= count
			m.orthanc.startJobsLocked()
		})
	}
}

// openJobsOf returns the jobs of a study that are queued or running.
func (m *member) openJobsOf(study string) (open []*fakeJob) {
	m.locked(func() {
		for _, id := range slices.Sorted(maps.Keys(m.orthanc.jobs)) {
			j := m.orthanc.jobs[id]
			if isOpen := j.state == orthanc.JobPending || j.state == orthanc.JobRunning; isOpen && studyOf(j.instances[0]) == study {
				open = append(open, j)
			}
		}
	})
	return open
}

// listFirstImage has the image "a.first" fail until the next call of respond, so that its study can be dropped.
func (m *member) listFirstImage() {
	m.respond(func(ids []string) *upload.Result {
		if slices.Contains(ids, "a.first") {
			return new(resultOfStatus(503))
		}
		return nil
	})
	m.receive("a.first")
	m.wait(dueTime)
}

// drop drops a study, and checks the number of its listed images.
func (m *member) drop(study string, images int) Selected {
	m.Helper()
	selected, err := m.engine.Drop(m.Context(), Selection{Study: study})
	if err != nil || selected.Instances != images {
		m.Fatalf("Drop returns %+v, %v; want %d images", selected, err, images)
	}
	return selected
}

// wantNoFurtherUpload lets time pass, and checks that no upload has begun since the last call of takeTraffic.
func (s *site) wantNoFurtherUpload() {
	s.Helper()
	s.wait(2 * time.Minute)
	if begun := s.takeTraffic().jobSizes; len(begun) > 0 {
		s.Errorf("uploads of %v images have begun", begun)
	}
}

func TestWithhold_ACancelStopsTheStudysQueuedJob(t *testing.T) {
	for name, isResend := range map[string]bool{"resend jobs": true, "forwarding jobs": false} {
		t.Run(name, func(t *testing.T) {
			withForwarder(t, orthancOptions{workers: 4}, func(m *member) {
				m.occupyWorkers(3)
				m.setLine(fakeLine{speed: tenMbit})
				m.setDown(isResend)
				m.receiveCT("a", 3*MaxOrderSize)
				m.wait(dueTime)
				m.setDown(false)
				if isResend {
					m.resend(Selection{Study: "a"}, 1)
				}
				m.wait(2 * time.Second)
				m.takeTraffic()
				m.cancelOverHTTP(m.runningJob())
				m.wait(5 * time.Second)
				if open := m.openJobsOf("a"); len(open) != 1 {
					m.Errorf("%d jobs are open, want only the one that is running", len(open))
				}
				m.wantNoFurtherUpload()
				if held := m.engine.Summary().Total.Held.Instances; held+len(m.arrivals()) != 3*MaxOrderSize {
					m.Errorf("%d images are held, and %d have arrived", held, len(m.arrivals()))
				}
			})
		})
	}
}

func TestWithhold_ADropStopsAQueuedJob(t *testing.T) {
	for name, laterImages := range map[string]int{"a resend job": 0, "a forwarding job": 20} {
		t.Run(name, func(t *testing.T) {
			withForwarder(t, orthancOptions{}, func(m *member) {
				m.listFirstImage()
				m.respond(nil)
				release := m.occupyWorkers(2)
				m.receiveCT("a", laterImages)
				m.wait(time.Minute)
				m.takeTraffic()
				m.drop("a", 1)
				if m.submittedJobs() != 2 || len(m.openJobsOf("a")) > 0 {
					m.Errorf("of %d jobs, %d are still open", m.submittedJobs(), len(m.openJobsOf("a")))
				}
				release()
				m.wantNoFurtherUpload()
				m.wantBacklog()
				m.receive("b.1")
				m.wantArrivals(dueTime, "b.1")
			})
		})
	}
}

// Orthanc starts the job before the engine knows its id, so it cannot be cancelled.
func TestWithhold_ADropDuringTheSubmissionIsNoFailure(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.listFirstImage()
		m.respond(nil)
		m.takeTraffic()
		submitting := make(chan struct{})
		m.locked(func() {
			m.orthanc.beforeSubmit = func() { close(submitting); time.Sleep(10 * time.Second) }
			m.orthanc.onSubmit = func() { time.Sleep(time.Second) }
		})
		m.receiveCT("a", 3)
		<-submitting
		m.drop("a", 1)
		m.wantNoFurtherUpload()
		m.wantBacklog()
		if failures := m.reportedFailures(); len(failures) != 1 || m.forwarder.QueuedImages("pacs") > 0 {
			m.Errorf("the failures are %+v, and %d images are queued", failures, m.forwarder.QueuedImages("pacs"))
		}
	})
}

func TestWithhold_AUsersJobSendsDroppedImages(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.listFirstImage()
		m.respond(nil)
		release := m.occupyWorkers(2)
		images := m.receiveCT("a", 3)
		m.wait(dueTime)
		m.submit("pacs", nil, images[0], "a.first")
		m.drop("a", 1)
		release()
		m.wantArrivals(2*time.Minute, images[0], "a.first")
		m.wantBacklog()
	})
}

// The drop names one failed job, and the queued resend also has the image of another.
func TestWithhold_TheRestOfARefusedJobIsSentWithoutAFailure(t *testing.T) {
	withOrthanc(t, orthancOptions{manual: true}, func(m *member) {
		m.respond(func([]string) *upload.Result { return new(resultOfStatus(503)) })
		dropped := m.send("a.1")
		m.send("a.2")
		m.respond(nil)
		release := m.occupyWorkers(2)
		m.resend(Selection{Study: "a"}, 1)
		if selected, err := m.engine.Drop(m.Context(), Selection{Job: dropped.id}); err != nil || selected.Instances != 1 {
			m.Fatal(selected, err)
		}
		failures := len(m.reportedFailures())
		release()
		m.wantArrivals(3*time.Second, "a.2")
		m.wantBacklog()
		if p := m.engine.Progress(); len(m.reportedFailures()) != failures || p.Confirmed != 1 {
			m.Errorf("the failures are %+v, and the progress is %+v", m.reportedFailures(), p)
		}
	})
}

// The cancelled job frees its worker before the engine can know that Orthanc has accepted the cancel.
func TestWithhold_TheNextJobDoesNotOvertakeACancel(t *testing.T) {
	withForwarder(t, orthancOptions{workers: 4}, func(m *member) {
		m.occupyWorkers(3)
		endUploads := m.hang("a")
		images := m.receiveCT("a", MaxOrderSize+1)
		m.wait(dueTime)
		running := m.runningJob()
		m.cancelOverHTTP(running)
		endUploads()
		m.wantArrivals(2*time.Minute, running.instances...)
		rest := slices.DeleteFunc(images, func(image string) bool { return slices.Contains(running.instances, image) })
		m.wantBacklog("cancelled " + strings.Join(rest, " "))
	})
}

func TestWithhold_ADeniedCancelDelaysTheOtherJobOnlyBriefly(t *testing.T) {
	withForwarder(t, orthancOptions{workers: 4}, func(m *member) {
		release := m.occupyWorkers(3)
		endUploads := m.hang("a")
		images := m.receiveCT("a", MaxOrderSize+1)
		m.wait(dueTime)
		m.engine.JobRequested(m.runningJob().id, true)
		release()
		m.wait(10 * time.Second)
		var failedAt time.Time
		m.engine.rt.WithLock(func() { failedAt = m.engine.servers.Archive(forwardedPacs.Hash()).Schedule().FailedAt() })
		endUploads()
		m.wantArrivals(5*time.Second, images...)
		m.wantBacklog()
		if failures := m.reportedFailures(); len(failures) > 0 || !failedAt.IsZero() || m.submittedJobs() != 3 {
			m.Errorf("%d jobs were submitted, the archive failed at %v, and the failures are %+v", m.submittedJobs(), failedAt, failures)
		}
	})
}

// The cancelled job ends only after its upload, and the images that arrive meanwhile wait for that.
func TestWithhold_AStudyStartsNoJobWhileAnotherIsBeingCancelled(t *testing.T) {
	withForwarder(t, orthancOptions{workers: 4}, func(m *member) {
		endUpload := m.hang("a")
		m.receive("a.1")
		m.wait(dueTime)
		m.cancelOverHTTP(m.runningJob())
		m.receive("a.2")
		m.wait(time.Minute)
		if m.submittedJobs() != 1 {
			m.Errorf("%d jobs were submitted", m.submittedJobs())
		}
		endUpload()
		m.wantArrivals(time.Minute, "a.1", "a.2")
	})
}

func TestWithhold_ADropOfAQueuedJobOutlastsACrash(t *testing.T) {
	withForwarder(t, orthancOptions{}, func(m *member) {
		m.listFirstImage()
		m.respond(nil)
		m.occupyWorkers(2)
		m.receiveCT("a", 3)
		m.wait(dueTime)
		m.drop("a", 1)
		m.wait(2 * time.Second)
		m = m.restartAfter((*member).kill)
		m.wantArrivals(2 * time.Minute)
	})
}
