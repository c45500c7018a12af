//go:build chaos

package containers

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// keepEvidenceOfFailure saves the containers' logs and the run's events if the test has failed. A
// replay has other timing, so it often does not show the failure again.
func (r *suiteRunner) keepEvidenceOfFailure(ctx context.Context) {
	r.t.Helper()
	if !r.t.Failed() {
		return
	}
	if err := r.w.saveRemainingLogs(ctx); err != nil {
		r.t.Logf("some logs are missing: %v", err)
	}
	files := maps.Clone(r.w.logs)
	files["events"] = []byte(r.describeEvents())
	dir := r.t.ArtifactDir()
	for name, text := range files {
		r.must(os.WriteFile(filepath.Join(dir, name+".txt"), text, 0o600))
	}
	r.t.Logf("the logs are in %s", dir)
}

// describeEvents lists the faults and the token requests with their times of day, as in the logs.
func (r *suiteRunner) describeEvents() string {
	start := time.Now().UTC().Add(-r.w.timeline.Now())
	var events []string
	add := func(at time.Duration, text string) {
		events = append(events, fmt.Sprintf("%s (%v) %s\n", start.Add(at).Format("2006-01-02 15:04:05.000"), at.Round(time.Millisecond), text))
	}
	for _, f := range r.injector.Faults() {
		add(f.Begun, "start of "+f.What)
		add(f.End, "end of "+f.What)
	}
	if r.ledger != nil {
		for _, g := range r.ledger.Grants {
			add(g.Arrived, fmt.Sprintf("token for node %d", g.Node+1))
		}
		for _, refusal := range r.ledger.Refusals {
			add(refusal.At, fmt.Sprintf("refused token request (%s)", refusal.Kind))
		}
	}
	slices.Sort(events)
	return strings.Join(events, "")
}
