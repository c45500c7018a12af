package resend

import (
	"testing"
	"time"

	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/testkit/testenv"
)

func (s *site) startSharing(name string) *member {
	return s.start(orthancOptions{manual: true, shared: true, identifier: name, host: name, server: &forwardedPacs})
}

// keepBusy occupies the only automatic job of an Orthanc, so that the other one gets the next study.
func (m *member) keepBusy() (release func()) {
	release = m.hang("busy")
	m.store("busy")
	m.locked(func() { m.db.eraseChanges("busy.1") })
	m.engine.Deliver(Order{To: forwardedPacs, Study: "busy", Images: []string{"busy.1"}, Done: func() {}})
	m.wait(time.Second)
	return release
}

// postponeRefresh has an Orthanc rest from reading the labels, as it does after a slow search.
func (m *member) postponeRefresh() {
	m.engine.rt.WithLock(func() { m.engine.labels.RefreshAtLocked(time.Now().Add(time.Hour)) })
}

// onEitherOrthanc runs a test in which one Orthanc sends, and the decision is made there or on another one.
// The sender has learned to send at most 20 CT images in a job.
func onEitherOrthanc(t *testing.T, test func(sender, decider *member)) {
	for name, isOnSender := range map[string]bool{"on the sender": true, "on the other": false} {
		t.Run(name, func(t *testing.T) {
			inSite(t, func(s *site) {
				sender := s.startSharing("one")
				sender.learnSize()
				decider := s.startSharing("two")
				decider.keepBusy()
				if isOnSender {
					decider = sender
				}
				test(sender, decider)
			})
		})
	}
}

func TestWithhold_ADropStopsTheFurtherParts(t *testing.T) {
	onEitherOrthanc(t, func(sender, decider *member) {
		sender.listFirstImage()
		sender.receiveCT("a", 100)
		sender.wait(dueTime)
		sender.takeTraffic()
		jobs := sender.submittedJobs()
		decider.drop("a", 1)
		sender.wantNoFurtherUpload()
		sender.wantBacklog()
		if further := sender.submittedJobs() - jobs; further > 0 {
			sender.Errorf("%d further jobs were submitted", further)
		}
	})
}

func TestWithhold_ADropStopsAJobInAnyOrthancsQueue(t *testing.T) {
	onEitherOrthanc(t, func(sender, decider *member) {
		sender.listFirstImage()
		release := sender.occupyWorkers(2)
		sender.receiveCT("a", 10)
		sender.wait(dueTime)
		sender.takeTraffic()
		decider.drop("a", 1)
		release()
		sender.wantNoFurtherUpload()
		sender.wantBacklog()
	})
}

func TestWithhold_ADropOutlastsAFailedUpload(t *testing.T) {
	onEitherOrthanc(t, func(sender, decider *member) {
		sender.listFirstImage()
		sender.setLine(fakeLine{speed: tenMbit, outageStatus: 503})
		sender.receiveCT("a", 20)
		sender.wait(dueTime)
		decider.drop("a", 1)
		sender.setLine(fakeLine{})
		sender.wantArrivals(2 * time.Minute)
		sender.wantBacklog()
	})
}

// In a large database, an Orthanc reads the labels of its list only every few minutes.
func TestWithhold_ADropStopsAQueuedResendBeforeTheNextRefresh(t *testing.T) {
	inSite(t, func(s *site) {
		fleet := s.startFleet(orthancOptions{manual: true}, false)
		sender := fleet[0]
		sender.fail("a.1", "a.2")
		release := sender.occupyWorkers(2)
		sender.resend(Selection{Study: "a"}, 1)
		s.wait(5 * time.Second)
		sender.postponeRefresh()
		fleet[1].drop("a", 2)
		release()
		s.wantArrivals(2 * time.Minute)
		sender.wantBacklog()
	})
}

// The two Orthancs have divided the images of a study into different orders.
func TestWithhold_OnlyTheUnmarkedImagesOfAnOrderAreSent(t *testing.T) {
	for name, isUploading := range map[string]bool{"its job is queued": false, "its upload fails": true} {
		t.Run(name, func(t *testing.T) {
			withForwarder(t, orthancOptions{shared: true, identifier: "one"}, func(m *member) {
				var release func()
				if isUploading {
					m.setLine(fakeLine{imageTime: 10 * time.Second, outageStatus: 503})
					release = func() { m.setLine(fakeLine{}) }
				} else {
					release = m.occupyWorkers(2)
				}
				m.receive("a.1", "a.2")
				m.wait(dueTime)
				m.markFirstChange("a")
				release()
				m.wantArrivals(2*time.Minute, "a.2")
				m.wantBacklog()
			})
		})
	}
}

// markFirstChange acts as another Orthanc that has settled the first image that was ever stored.
func (s *site) markFirstChange(study string) {
	mark := map[string]any{forwardedPacs.Hash(): map[string]any{"changes": [][]int{{1, 1}}}}
	s.locked(func() { s.db.metadata["/studies/"+study+"/metadata/7948"] = string(encodeJSON(mark)) })
}

// The first job of a study has failed once. One Orthanc sends the further jobs, and the other resends the first.
func TestWithhold_ACancelHoldsTheRestOnAllOrthancs(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, isOnSender := range map[string]bool{"the forwarding job": true, "the resend job": false} {
		t.Run(name, func(t *testing.T) {
			inSite(t, func(s *site) {
				sender, other := s.startSharing("one"), s.startSharing("two")
				release := other.keepBusy()
				hasFailed := false
				s.respond(func(ids []string) *upload.Result {
					if hasFailed || ids[0] == "busy.1" {
						return nil
					}
					hasFailed = true
					s.archive.line = fakeLine{speed: tenMbit}
					return new(resultOfStatus(503))
				})
				sender.receiveCT("a", 4*MaxOrderSize)
				s.wait(dueTime + 85*time.Second)
				release()
				s.wait(8 * time.Second)
				if sender.runningJobs() != 1 || other.runningJobs() != 1 {
					s.Fatalf("%d and %d jobs are running", sender.runningJobs(), other.runningJobs())
				}
				s.takeTraffic()
				canceller := map[bool]*member{true: sender, false: other}[isOnSender]
				canceller.cancelOverHTTP(canceller.runningJob())
				s.wantNoFurtherUpload()
				if held, arrived := sender.engine.Summary().Total.Held.Instances, len(s.arrivals())-1; held+arrived != 4*MaxOrderSize {
					s.Errorf("%d images are held, and %d have arrived", held, arrived)
				}
			})
		})
	}
}

// One Orthanc resends the first image, while the other's upload of a later one fails.
func TestWithhold_ACancelHoldsWhatAnotherOrthancListsAtThatMoment(t *testing.T) {
	for _, cancelAfter := range []time.Duration{0, 300 * time.Millisecond, 490 * time.Millisecond, time.Second, 20 * time.Second} {
		inSite(t, func(s *site) {
			sender := s.startSharing("one")
			canceller := s.start(orthancOptions{manual: true, shared: true, slowWrites: true, identifier: "two", host: "two", server: &forwardedPacs})
			canceller.keepBusy()
			canceller.occupyWorkers(1)
			sender.listFirstImage()
			canceller.resend(Selection{Study: "a"}, 1)
			endUpload := s.hang("a")
			sender.receive("a.later")
			s.wait(dueTime)
			canceller.postponeRefresh()
			s.respond(func([]string) *upload.Result { return new(resultOfStatus(503)) })
			endUpload()
			s.wait(cancelAfter)
			s.takeTraffic()
			canceller.cancelOverHTTP(canceller.openJobsOf("a")[0])
			s.wantNoFurtherUpload()
			s.respond(nil)
			sender.resend(Selection{Study: "a"}, 1)
			s.wantArrivals(10*time.Second, "a.first", "a.later")
			sender.wantBacklog()
		})
	}
}
