package proxylist

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/delivery/droprecord"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
)

func TestPlugin_AnUploadOfForwardClearsOnlyItsImages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := (&database{properties: map[int]string{}, dicomWeb: "1.7"}).startPlugin(t, "north")
		s.upload(attempt{}, "a.1", "a.2", "b.1")
		s.upload(attempt{isIncomplete: true}, "c.1")
		s.upload(attempt{batch: "of the engine"}, "b.1")
		s.want("pacs a 2", "pacs b 1", "pacs c 1+", "pacs unchecked")
		s.upload(attempt{batch: "of the engine", outcome: upload.OutcomeStored}, "a.1", "b.1", "c.1")
		s.want("pacs a 1", "pacs c unchecked", "pacs unchecked") // The user's job may have had older images of c.
	})
}

func TestPlugin_ActionsCoverBothLists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := (&database{properties: map[int]string{}, dicomWeb: "1.7"}).startPlugin(t, "north")
		s.upload(attempt{}, "b.1")
		if _, err := s.Resend(t.Context(), resend.Selection{}); !errors.Is(err, ErrUseCommand) {
			t.Errorf("without entries of the engine, a resend returns %v", err)
		}
		s.cfg.Engine.Deliver(resend.Order{To: s.servers[0], Study: "real-a", Images: []string{"a.1"}, ListOnly: true, Done: func() {}})
		time.Sleep(time.Minute)
		s.upload(attempt{}, "real-a.1")
		s.want("pacs b 1", "pacs real-a 0")
		if byCommand := s.Summary().Servers["pacs"].ByCommand; byCommand != 1 {
			t.Errorf("%d studies need the command, want 1", byCommand)
		}
		counted := map[resend.Fingerprint]bool{}
		for _, e := range s.List.List(t.Context()) {
			counted[e.Fingerprint()] = e.Study == "real-a"
		}
		if selected, err := s.Drop(t.Context(), resend.Selection{Counted: counted}); err != nil || selected.Studies != 1 {
			t.Errorf("the drop returns %+v, %v", selected, err)
		}
		s.want("pacs b 1")

		s.NoteOwnHeaders("pacs", s.servers[0].URL)
		s.cfg.Engine.ReportGap(s.servers[0], "the log has a gap")
		s.want("pacs b 1", "pacs unknown", "pacs unknown")
		s.Acknowledge(t.Context(), resend.Selection{})
		s.want("pacs b 1")
	})
}

func TestPlugin_ShowsTheImagesThatForwardIsNotGoingToSend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := (&database{properties: map[int]string{}, dicomWeb: "1.7"}).startPlugin(t, "north")
		s.cfg.Engine.Deliver(resend.Order{To: s.servers[0], Study: "real-a", Images: []string{"a.1"}, ListOnly: true, Done: func() {}})
		time.Sleep(time.Minute)
		s.upload(attempt{}, "real-a.1", "real-a.2")
		if byCommand := s.Summary().Servers["pacs"].ByCommand; byCommand != 1 {
			t.Errorf("%d studies need the command, want 1", byCommand)
		}
	})
}

// Locating the dropped images can take long, and Forward must not send the study meanwhile. This Orthanc
// does not report the end of its log, so Forward holds all images of a withheld study, and skips those of the other one.
func TestPlugin_KeepsADroppedStudyFromForwardBeforeItLocatesTheImages(t *testing.T) {
	for name, c := range map[string]struct {
		failure          attempt
		withholds, skips bool
	}{
		"a waiting study": {attempt{}, true, false},
		"own headers":     {attempt{headers: "tenant"}, false, true},
		"a rejection":     {attempt{outcome: upload.OutcomeRefused}, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := &database{properties: map[int]string{}, dicomWeb: "1.7", isSQLite: true}
				s, _ := d.startPlugin(t, "north")
				s.servers[0].Forward = true
				s.upload(c.failure, "real-a.1")
				d.failsBelow.Store("/studies/real-a/instances")
				go s.Drop(t.Context(), resend.Selection{Study: "real-a"})
				time.Sleep(storeTimeout / 2)
				record, err := droprecord.Read(orthanc.Client{Transport: d}, "real-a")
				if err != nil || record.Withholds("pacs") != c.withholds || record.SkipsChange("pacs", "a.2", 7) != c.skips {
					t.Errorf("the record is %v, %v", record, err)
				}
				d.failsBelow.Store("")
				time.Sleep(time.Minute)
			})
		})
	}
}
