package main

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/app/transfers"
)

// asJob is a job as Orthanc lists it, with what is not to be read.
func asJob(id, kind, state, server, completed string) string {
	return fmt.Sprintf(`{"ID":%q,"Type":%q,"State":%q,"CompletionTime":%q,"Content":{"Server":%q,"Description":"DOE^JANE"},"Progress":50}`,
		id, kind, state, completed, server)
}

func TestJobs_OnlyTheOneThatItMustBe(t *testing.T) {
	failed := time.Date(2026, 12, 21, 8, 0, 0, 0, time.UTC)
	const stow, before, after = "DicomWebStowClient", "20261221T075959.900000", "20261221T080000.400000"
	ours := asJob("ours", stow, "Running", "pacs", "")
	for name, c := range map[string]struct {
		operation string
		list      []string
		want      string
	}{
		"the only one":                    {"STOW", []string{asJob("a", stow, "Running", "other", ""), `{"ID":"b","Content":{"Server":7}}`, ours}, "ours"},
		"ended by the failure":            {"STOW", []string{asJob("ours", stow, "Failure", "pacs", after)}, "ours"},
		"two run":                         {"STOW", []string{ours, asJob("b", stow, "Running", "pacs", "")}, ""},
		"one ended, the next began":       {"STOW", []string{ours, asJob("b", stow, "Failure", "pacs", after)}, ""},
		"one had ended, another waits":    {"STOW", []string{ours, asJob("b", stow, "Success", "pacs", before), asJob("c", stow, "Pending", "pacs", "")}, "ours"},
		"an older plugin names no server": {"STOW", []string{asJob("ours", stow, "Running", "", "")}, "ours"},
		"which may be any then":           {"STOW", []string{asJob("a", stow, "Running", "", ""), asJob("b", stow, "Failure", "", after)}, ""},
		"a retrieval":                     {"WADO", []string{ours}, ""},
		"none":                            {"STOW", nil, ""},
	} {
		o := newFakeOrthanc()
		o.jobs = "[" + strings.Join(c.list, ",") + "]"
		if got := (&jobs{rest: o}).Of(transfers.Failure{Server: "pacs", Operation: c.operation, Time: failed}); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// Orthanc has work of its own, and in the end it must not be asked.
func TestJobs_LeaveOrthancAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newFakeOrthanc()
		o.jobs = "[" + asJob("ours", "DicomWebStowClient", "Running", "pacs", "") + "]"
		o.hang = make(chan struct{})
		j := &jobs{rest: o}
		find := func() string { return j.Of(transfers.Failure{Server: "pacs", Operation: "STOW"}) }
		first := make(chan string)
		go func() { first <- find() }()
		synctest.Wait()
		if got := find(); got != "" {
			t.Errorf("%q while another question is under way", got)
		}
		time.Sleep(time.Second)
		close(o.hang)
		if got := <-first; got != "ours" {
			t.Errorf("%q", got)
		}
		if got := find(); got != "" {
			t.Errorf("%q at once after an answer that took a second", got)
		}
		time.Sleep(restShare * time.Second)
		if got := find(); got != "ours" {
			t.Errorf("%q after a pause", got)
		}
		j.End(t.Context())
		if got := find(); got != "" {
			t.Errorf("%q after the end", got)
		}
	})
}
