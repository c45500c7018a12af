//go:build orthanc && cgo

package main

import (
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"
)

// awaitResolved waits until the failure log has exactly these studies, resolved as given.
func (l resendLab) awaitResolved(want map[string]bool) {
	l.t.Helper()
	eventually(l.t, func() error {
		var list struct {
			Data struct {
				Failures []struct {
					Study    string `json:"study_id"`
					Resolved bool
				}
			}
		}
		err := l.Get(l.t.Context(), adminRoot+"failures", &list)
		got := map[string]bool{}
		for _, f := range list.Data.Failures {
			got[f.Study] = f.Resolved
		}
		if err != nil || !maps.Equal(got, want) {
			return fmt.Errorf("resolved, by study: %v, %w; want %v", got, err, want)
		}
		return nil
	})
}

func TestLibraryFailures_NameTheStudyAndAreResolvedByItsResend(t *testing.T) {
	t.Parallel()
	l := startResendLab(t, libraryPath(t), reportsRunningJobs, nil)
	a, b := l.study("a"), l.study("b")
	job := l.send("pacs", a)
	l.awaitUnsent(1)
	l.send("pacs", b)
	l.awaitUnsent(2)
	l.awaitResolved(map[string]bool{a: false, b: false})
	l.resend(adminRoot+"jobs/"+job+"/resend", "pacs:a")
	l.awaitResolved(map[string]bool{a: true, b: false})
}

func TestLibraryFailures_LeadToResendWithEveryDICOMwebPlugin(t *testing.T) {
	t.Parallel()
	l := startResendLab(t, libraryPath(t), 0, nil)
	l.send("pacs", l.study("a"))
	l.awaitUnsent(1)
	for _, route := range []string{"status?quiet", "unsent", "doctor"} {
		eventually(t, func() error {
			body := l.mustCall(t, http.MethodGet, adminRoot+route, "")
			if !strings.Contains(body, "orthanc-oauth resend pacs") || strings.Contains(body, "again from Orthanc") {
				return fmt.Errorf("%s says: %s", route, body)
			}
			return nil
		})
	}
}
