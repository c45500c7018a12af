//go:build chaos

package containers

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/chaos/report"
)

// createFolder creates the folder for the run's files.
func (r *suiteRunner) createFolder() (err error) {
	r.folder, err = filepath.Abs("../../build/_artifacts/chaos-" + r.w.backend + r.began.Format("-20060102-150405"))
	if err != nil {
		return err
	}
	return os.MkdirAll(r.folder, 0o755)
}

// writeDetails saves what is too long for the screen, and prints the file's path.
func (r *suiteRunner) writeDetails(run report.Run, j *history.Judge, all []judgedOp, extras []history.Extra) error {
	var out strings.Builder
	for _, o := range all {
		if o.Failed != "" || o.verdict == history.Slow {
			fmt.Fprintf(&out, "[%s] %s\n", o.verdict, describeRequest(j, o))
		}
	}
	for _, e := range extras {
		fmt.Fprintf(&out, "[unnecessary token] %s\n", describeExtra(e))
	}
	encoder := json.NewEncoder(&out)
	encoder.SetIndent("", " ")
	if err := encoder.Encode(run); err != nil {
		return err
	}
	path := filepath.Join(r.folder, "details.txt")
	fmt.Fprintf(r.screen, "Each failed or slow request, and all figures, are in %s\n", path)
	return os.WriteFile(path, []byte(out.String()), 0o600)
}

// keepEvidenceOfFailure saves the containers' logs and the run's events if the test has failed. A
// replay has other timing, so it often does not show the failure again.
func (r *suiteRunner) keepEvidenceOfFailure(ctx context.Context) {
	if r.verdict.passed() {
		return
	}
	r.addError("read all logs", r.w.saveRemainingLogs(ctx))
	files := maps.Clone(r.w.logs)
	files["events"] = []byte(r.describeEvents())
	for name, text := range files {
		r.addError("save a log", os.WriteFile(filepath.Join(r.folder, name+".txt"), text, 0o600))
	}
}

// describeEvents lists the faults and the token requests with their times of day, as in the logs.
func (r *suiteRunner) describeEvents() string {
	start := time.Now().UTC().Add(-r.w.timeline.Now())
	var events []string
	add := func(at time.Duration, text string) {
		events = append(events, fmt.Sprintf("%s (%v) %s\n", start.Add(at).Format("2006-01-02 15:04:05.000"), formatExactClock(at), text))
	}
	for _, f := range r.injector.Faults() {
		add(f.Begun, "fault begins: "+f.What)
		add(f.End, "fault ends: "+f.What)
	}
	if r.ledger != nil {
		for _, g := range r.ledger.Grants {
			add(g.Arrived, "token for "+nodeName(g.Node))
		}
		for _, refusal := range r.ledger.Refusals {
			add(refusal.At, fmt.Sprintf("refused token request (%s)", refusal.Kind))
		}
	}
	slices.Sort(events)
	return strings.Join(events, "")
}
