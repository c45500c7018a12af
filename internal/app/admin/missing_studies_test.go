package admin

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/internal/app/transfers"
)

func TestFailures_EachUploadGetsAPeriodThatCoversIt(t *testing.T) {
	failed := func(server, operation string, days time.Duration) transfers.Failure {
		return transfers.Failure{Time: time.Now().Add(-days * 24 * time.Hour), Server: server, Operation: operation, Advice: "fix it"}
	}
	failures := []transfers.Failure{
		failed("pacs", "QIDO", 0), failed("pacs", "STOW", 1), failed("research", "STOW", 3), failed("pacs", "STOW", 4), failed("pacs", "STOW", 30), failed("pacs", "STOW", 31),
	}
	handler := New(Config{Failures: func(string) (Failures, error) { return Failures{Failures: failures}, nil }})
	rec := httptest.NewRecorder()
	handler.ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/dicomweb-oauth/failures", nil))
	var response struct{ Data Failures }
	if err := json.Unmarshal(rec.Body.Bytes(), &response); err != nil {
		t.Fatal(err)
	}
	arguments := regexp.MustCompile(`\w+ --since \w+`)
	var got []string
	for _, f := range response.Data.Failures {
		got = append(got, arguments.FindString(f.Advice))
	}
	want := []string{"", "pacs --since 8d", "research --since 10d", "pacs --since 8d", "pacs --since 37d", "pacs --since 37d"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
