//go:build chaos

package forward

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/chaos/testsite"
)

var uptimeFlag = flag.Duration("forward.uptime", 15*time.Second, "shortest time between two restarts")

func TestRestarts_OneOrthancLosesNoImage(t *testing.T) {
	s := newSite(t)
	s.addOrthancArchive()
	s.sendThroughRestarts(s.newMember("orthanc", nil))
}

func TestRestarts_TwoOrthancsOnPostgreSQLLoseNoImage(t *testing.T) {
	s := newSite(t)
	s.addOrthancArchive()
	s.StartDatabase()
	s.sendThroughRestarts(s.newMember("orthanc-1", nil), s.newMember("orthanc-2", nil))
}

func (s *site) sendThroughRestarts(members ...*member) {
	t := s.T
	senders := newModalities(t)
	for _, m := range members {
		senders.connect(m)
		maps.Copy(m.Config.Settings, s.scriptSettings(longAgo))
		m.Config.Settings["StableAge"] = 3
		m.Start()
	}
	stopSending := senders.start(1, 3, 300*time.Millisecond)
	s.interrupt(members)
	stopSending()
	ledger := senders.ledger()
	if len(ledger) < 50 {
		t.Fatalf("Orthanc has acknowledged only %d images", len(ledger))
	}

	var result verifyResult
	testsite.Await(t, 3*time.Minute, func() error {
		for _, m := range members { // The automatic resend would wait for five minutes.
			m.Resend()
		}
		if missing := s.findMissing(ledger); len(missing) > 0 {
			return fmt.Errorf("%d of %d images are missing: %q", len(missing), len(ledger), missing)
		}
		if result = members[0].verify(); result.exitCode != 0 || result.Listed != result.Selected {
			return fmt.Errorf("verify reports %+v", result)
		}
		return nil
	})
	t.Logf("all %d acknowledged images have arrived, and verify lists all %d studies", len(ledger), result.Listed)
}

// interrupt restarts Orthancs three times and kills them three times, half of it during an outage.
func (s *site) interrupt(members []*member) {
	for number, event := range []struct{ isKill, inOutage bool }{
		{false, false}, {true, true}, {true, false}, {false, true}, {false, false}, {true, true},
	} {
		if event.inOutage {
			s.gate.Down()
		}
		time.Sleep(*uptimeFlag + rand.N(*uptimeFlag/2))
		m := members[number%len(members)]
		if event.isKill {
			m.Kill()
		} else {
			m.Terminate()
		}
		m.Start()
		if event.inOutage {
			time.Sleep(*uptimeFlag / 2) // The sweep's jobs fail too.
			must(s.T, s.gate.Up())
		}
	}
}

// findMissing reads the archive's own index, and returns the UIDs that it lacks.
func (s *site) findMissing(uids []string) []string {
	var images []struct {
		MainDicomTags struct{ SOPInstanceUID string }
	}
	must(s.T, s.archive.Get(s.T.Context(), "/instances?expand", &images))
	archived := map[string]bool{}
	for _, image := range images {
		archived[image.MainDicomTags.SOPInstanceUID] = true
	}
	return slices.DeleteFunc(slices.Clone(uids), func(uid string) bool { return archived[uid] })
}
