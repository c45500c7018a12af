//go:build chaos

package outages

import (
	"encoding/json"
	"net/http"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/internal/testkit/idptest"
)

// countingArchive is an archive that counts how often it has confirmed each DICOM instance.
type countingArchive struct {
	next http.Handler

	mu        sync.Mutex
	confirmed map[string]int // by SOP instance UID
	lastNewAt time.Time      // when an instance was last confirmed for the first time
}

func newCountingArchive(tokens *idptest.IdP) *countingArchive {
	store := idptest.NewTarget(idptest.TargetConfig{Discard: true})
	gate := idptest.NewGate(idptest.GateConfig{State: tokens.State, Handler: store})
	return &countingArchive{next: gate, confirmed: map[string]int{}}
}

// ServeHTTP implements http.Handler.
func (a *countingArchive) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	recorded := &responseRecorder{ResponseWriter: w}
	a.next.ServeHTTP(recorded, r)
	if r.Method != http.MethodPost || recorded.status != http.StatusOK {
		return
	}
	var response struct {
		Stored struct {
			Value []struct {
				SOP struct{ Value []string } `json:"00081155"`
			}
		} `json:"00081199"`
	}
	_ = json.Unmarshal(recorded.body, &response) // a malformed response shows as missing instances
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, one := range response.Stored.Value {
		for _, sop := range one.SOP.Value {
			if a.confirmed[sop]++; a.confirmed[sop] == 1 {
				a.lastNewAt = time.Now()
			}
		}
	}
}

// responseRecorder records the status and body of a response.
type responseRecorder struct {
	http.ResponseWriter
	status int
	body   []byte
}

// WriteHeader implements http.ResponseWriter.
func (r *responseRecorder) WriteHeader(status int) {
	r.status = status
	r.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (r *responseRecorder) Write(p []byte) (int, error) {
	r.body = append(r.body, p...)
	return r.ResponseWriter.Write(p)
}

// countStudies returns how many studies have arrived completely, and how many have at least one
// instance that arrived more than once.
func (a *countingArchive) countStudies(studies [][]string) (arrived, twice int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, sops := range studies {
		if !slices.ContainsFunc(sops, func(sop string) bool { return a.confirmed[sop] == 0 }) {
			arrived++
		}
		if slices.ContainsFunc(sops, func(sop string) bool { return a.confirmed[sop] > 1 }) {
			twice++
		}
	}
	return arrived, twice
}

func (a *countingArchive) lastArrival() time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.lastNewAt
}
