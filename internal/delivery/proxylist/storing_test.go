package proxylist

import (
	"context"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/domain/upload"
)

func (s *site) files() []string {
	files, _ := filepath.Glob(s.folder + "/*")
	return files
}

func TestStoring_SurvivesKillsAndStopsWithoutKeepingIdentifiers(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{isIncomplete: true}, "a.1", "a.2")
		s.upload(attempt{headers: "secret-digest"}, "b.1")
		s.kill()
		s.kill()
		s.upload(stored, "a.1", "b.1")
		s.upload(attempt{}, "c.1")
		s.Close(s.Context())
		s.start()
		s.want("pacs a 1+", "pacs b 1 headers", "pacs c 1", "pacs unchecked", "other unchecked")
		for _, file := range s.files() {
			text, _ := os.ReadFile(file)
			info, _ := os.Stat(file)
			isPrivate := info.Mode().Perm() == 0o600 || runtime.GOOS == "windows"
			if strings.Contains(string(text), "uid-") || strings.Contains(string(text), "secret") || !isPrivate {
				s.Errorf("%s has the mode %v and the text %s", file, info.Mode(), text)
			}
		}
		if files := s.files(); len(files) != 2 {
			s.Errorf("the files are %q, want a header and a page", files)
		}
	})
}

func TestStoring_WaitsAtAStopForTheRunningUploads(t *testing.T) {
	withSite(t, func(s *site) {
		go s.upload(attempt{outcome: upload.OutcomeUnknown, meanwhile: func() { time.Sleep(time.Second) }}, "a.1")
		time.Sleep(time.Millisecond)
		s.Close(s.Context())
		s.start()
		s.want("pacs a 1")
	})
}

// Every later release must read these files.
func TestStoring_ReadsTheFirstFormat(t *testing.T) {
	withSite(t, func(s *site) {
		hash := s.servers[0].Hash()
		s.killAndCheck(func() {
			os.WriteFile(s.folder+"/unsent-0.json", []byte(`{"version":1,"process":"P","host":"","pages":1,"written_at":"2027-01-05T08:00:00Z"}`), 0o600)
			os.WriteFile(s.folder+"/unsent-1.json", []byte(`{"`+hash+`/a":{"to":{"hash":"`+hash+`","server":"pacs","url":"https://pacs"},"study":"a","hold":"refused",
				"cause":"x","since":"2027-01-05T08:00:00Z","images":[1,3920101827436114],"incomplete":true,"uploads":1,"failed_at":"2027-01-05T08:00:00Z"}}`), 0o600)
		})
		s.upload(stored, "a.1")
		s.want("pacs a 1+ refused")
	})
}

func TestStoring_ReportsEveryDamageUntilItIsAcknowledged(t *testing.T) {
	for _, file := range []string{"unsent-0.json", "unsent-1.json"} {
		for _, text := range []string{"", "null", `{"a":`, "\x00\x00", `{"a":{}}`, `{"a":7}`} {
			withSite(t, func(s *site) {
				s.upload(attempt{}, "a.1")
				s.killAndCheck(func() { os.WriteFile(filepath.Join(s.folder, file), []byte(text), 0o600) })
				s.want("unknown")
				s.upload(attempt{}, "b.1")
				s.killAndCheck()
				s.want("unknown", "pacs b 1")
			})
		}
	}
}

func TestStoring_ReportsAMissingFileButNoEmptiedPage(t *testing.T) {
	for _, file := range []string{"unsent-0.json", "unsent-1.json"} {
		withSite(t, func(s *site) {
			s.upload(attempt{}, "a.1")
			s.killAndCheck(func() { os.Remove(filepath.Join(s.folder, file)) })
			s.want("unknown")
		})
	}
	withSite(t, func(s *site) {
		s.upload(attempt{}, "a.1")
		time.Sleep(2 * writePause)
		s.upload(stored, "a.1")
		s.killAndCheck()
		s.Close(s.Context())
		s.start()
		s.want()
	})
}

func TestStoring_ReportsAnUnusableFolderAndCatchesUp(t *testing.T) {
	withSite(t, func(s *site) {
		s.killAndCheck(func() {
			os.RemoveAll(s.folder)
			os.WriteFile(s.folder, nil, 0o600)
		})
		if fault := s.Summary().Fault; fault == nil || !strings.Contains(fault.Error, s.folder) {
			s.Errorf("the fault is %+v", fault)
		}
		s.upload(attempt{}, "a.1")
		s.want("pacs a 1")
		os.Remove(s.folder)
		time.Sleep(2 * runloop.ErrorPause)
		if fault := s.Summary().Fault; fault != nil {
			s.Errorf("the fault is still %+v", fault)
		}
		s.killAndCheck()
		s.want("pacs a 1")
	})
}

func TestStoring_LeavesAnUncheckedEntryIfAnUploadOutlastsTheProcess(t *testing.T) {
	for _, isKilled := range []bool{true, false} {
		withSite(t, func(s *site) {
			s.BeginUpload(upload.Request{Server: s.servers[0].Name, URL: s.servers[0].URL})
			time.Sleep(2 * slowUpload)
			s.want() // The upload may still succeed.
			if !isKilled {
				ctx, cancel := context.WithTimeout(s.Context(), time.Second)
				defer cancel()
				s.Close(ctx)
			}
			s.kill()
			s.want("pacs unchecked", "other unchecked")
		})
	}
}

func TestStoring_ReportsNoKillAfterASlowUploadHasEnded(t *testing.T) {
	for _, duration := range []time.Duration{slowUpload, time.Minute} {
		withSite(t, func(s *site) {
			wait := func() { time.Sleep(duration) }
			s.upload(attempt{outcome: upload.OutcomeStored, meanwhile: wait}, "a.1")
			s.upload(attempt{meanwhile: wait}, "b.1")
			s.killAndCheck()
			s.want("pacs b 1")
		})
	}
}
