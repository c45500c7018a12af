package forward

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/testkit/testenv"
)

func TestShared_OrthancsSendEachImageOnce(t *testing.T) {
	for name, identifiers := range map[string][]string{"own identifiers": {"one", "two", "three"}, "one identifier": {"all", "all", "all"}} {
		t.Run(name, func(t *testing.T) {
			inSite(t, true, func(s *site) {
				for _, identifier := range identifiers {
					s.create(identifier, pacs).Start() // Their rounds coincide, so they race for each lease.
				}
				s.store(numbered("small%d.1", 30)...)
				s.store(numbered("large.%d", 600)...)
				s.wantEvents(5*time.Minute, slices.Concat(numbered("sent pacs small%d.1", 30), numbered("sent pacs large.%d", 600))...)
			})
		})
	}
}

// The slow write lands after the other Orthanc has read its lease back. That happens when the database
// aborts a write, and it is repeated.
func TestShared_ASlowWriteDoesNotReplaceANewLease(t *testing.T) {
	inSite(t, true, func(s *site) {
		fast, slow := s.create("fast", pacs), s.create("slow", pacs)
		slow.writeDelay = 100 * time.Millisecond
		fast.Start()
		slow.Start()
		s.store("a.1")
		s.wantEvents(time.Minute, "sent pacs a.1")
	})
}

func TestShared_OthersFinishForAnOrthancThatNeverReturns(t *testing.T) {
	inSite(t, true, func(s *site) {
		leaves, stays := s.start("leaves", pacs), s.start("stays", pacs)
		s.locked(func() { stays.open["pacs"] = 2 })
		s.store("a.1")
		for isUploading := false; !isUploading; s.wait(uploadTime / 5) {
			s.locked(func() { isUploading = leaves.open["pacs"] > 0 })
		}
		leaves.kill()
		s.locked(func() { stays.open["pacs"] = 0 })
		s.wantEvents(orthanc.LeaseDuration - 2*time.Second)
		s.wantEvents(2*orthanc.LeasePollInterval+time.Second, "sent pacs a.1")
	})
}

func TestShared_AnOrthancThatCannotSendSeesWhatOthersHaveSent(t *testing.T) {
	inSite(t, true, func(s *site) {
		cutOff := s.start("cut off", pacs)
		s.start("works", pacs)
		s.locked(func() { cutOff.open["pacs"] = 2 })
		s.store("a.1")
		s.wantEvents(2*quietTime, "sent pacs a.1")
		if status := cutOff.Status()["pacs"]; status.Images != 0 {
			s.Errorf("the status is %+v", status)
		}
	})
}

func TestShared_AnOrthancThatJoinsHidesNoEarlierImage(t *testing.T) {
	inSite(t, true, func(s *site) {
		first := s.start("first", pacs)
		s.store("a.early")
		s.wait(2 * time.Second)
		first.kill()
		s.start("joins", pacs)
		s.store("a.late")
		s.wantEvents(quietTime, "sent pacs a.late")
		s.start("first", pacs)
		s.wantEvents(time.Hour, "sent pacs a.early")
	})
}

// The Orthanc that has marked the study is gone when the change appears, so only the mark can tell.
func TestShared_AMarkHidesNoChangeThatAppearsLate(t *testing.T) {
	inSite(t, true, func(s *site) {
		s.start("returns", pacs).kill()
		marks := s.start("marks", pacs)
		s.store("a.before")
		s.storeSlowly(gapTimeout-5*time.Second, "a.stalled")
		s.store("a.after")
		s.wantEvents(quietTime, "sent pacs a.before", "sent pacs a.after")
		marks.kill()
		s.start("returns", pacs)
		s.wantEvents(time.Hour, "sent pacs a.stalled")
	})
}

var (
	seedsFlag     = flag.Int("forward.seeds", 20, "number of random histories")
	firstSeedFlag = flag.Uint64("forward.first", 1, "seed of the first random history")
)

func TestRandomHistory_SkipsNoImage(t *testing.T) {
	testenv.SkipIfShort(t)
	for seed := *firstSeedFlag; seed < *firstSeedFlag+uint64(*seedsFlag); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inSite(t, seed%4 != 0, func(s *site) { runHistory(s, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

// runHistory stores images under random faults. Each of them must have been sent after its last change.
func runHistory(s *site, random *rand.Rand) {
	identifiers := []string{"one"}
	if s.isShared {
		identifiers = append(identifiers, "two", []string{"two", "three"}[random.IntN(2)])
	}
	var members []*member
	for _, identifier := range identifiers {
		members = append(members, s.start(identifier, pacs))
	}
	unsent := map[string]bool{}
	noteArrivals := func() {
		for _, event := range s.takeEvents() {
			delete(unsent, event)
		}
	}
	for step := range 200 {
		i := random.IntN(len(members))
		switch event := random.IntN(40); event {
		case 0:
			members[i].kill()
			members[i] = s.start(identifiers[i], pacs)
		case 1:
			members[i].stop()
			members[i] = s.start(identifiers[i], pacs)
		case 2, 3:
			s.setDown("pacs", event == 2)
		case 4, 5:
			s.locked(func() { s.db.isDown = event == 4 })
		case 6, 7:
			s.locked(func() { s.db.isFull = event == 6 })
		default:
			var delay time.Duration
			if s.isShared && random.IntN(2) == 0 {
				delay = time.Duration(random.Float64() * random.Float64() * float64(gapTimeout/2))
			}
			image := fmt.Sprintf("study%d.%d", step/10+random.IntN(3), random.IntN(8))
			noteArrivals()
			s.storeSlowly(delay, image)
			unsent["sent pacs "+image] = true
		}
		s.wait(time.Duration(random.ExpFloat64() * float64(2*time.Second)))
	}
	s.locked(func() {
		s.db.isDown = false
		s.db.isFull = false
		clear(s.downURLs)
	})
	for _, m := range members[1:] {
		m.kill()
	}
	s.wait(3 * time.Minute)
	noteArrivals()
	if status := members[0].Status()["pacs"]; len(unsent) > 0 || status.Images > 0 || !status.IsWorking {
		s.Errorf("missing: %v; the status is %+v", unsent, status)
	}
}
