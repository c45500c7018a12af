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

// archive counts how often it has confirmed each instance.
type archive struct {
	next http.Handler

	mu        sync.Mutex
	confirmed map[string]int // by SOP instance UID
	last      time.Time      // when the last one was new
}

func newArchive(tokens *idptest.IdP) *archive {
	store := idptest.NewTarget(idptest.TargetConfig{Discard: true})
	gate := idptest.NewGate(idptest.GateConfig{State: tokens.State, Handler: store})
	return &archive{next: gate, confirmed: map[string]int{}}
}

// ServeHTTP implements http.Handler.
func (a *archive) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	heard := &answer{ResponseWriter: w}
	a.next.ServeHTTP(heard, r)
	if r.Method != http.MethodPost || heard.status != http.StatusOK {
		return
	}
	var said struct {
		Stored struct {
			Value []struct {
				SOP struct{ Value []string } `json:"00081155"`
			}
		} `json:"00081199"`
	}
	_ = json.Unmarshal(heard.body, &said) // the counts show what it lacks
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, one := range said.Stored.Value {
		for _, sop := range one.SOP.Value {
			if a.confirmed[sop]++; a.confirmed[sop] == 1 {
				a.last = time.Now()
			}
		}
	}
}

// answer remembers what is answered.
type answer struct {
	http.ResponseWriter
	status int
	body   []byte
}

// WriteHeader implements http.ResponseWriter.
func (a *answer) WriteHeader(status int) {
	a.status = status
	a.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (a *answer) Write(p []byte) (int, error) {
	a.body = append(a.body, p...)
	return a.ResponseWriter.Write(p)
}

// counts returns how many studies have arrived as a whole, and how many in part or as a whole
// more than once.
func (a *archive) counts(studies [][]string) (arrived, twice int) {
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

func (a *archive) lastNew() time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.last
}
