package report

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"orthanc-oauth/chaos/history"
)

// Backends lists the compared backends in the order of the table columns.
var Backends = []string{"gossip", "redis", "memory"}

// Report is the last run of each backend.
type Report struct {
	Runs map[string]Run `json:"runs"` // by backend
}

// Run is one run of one backend. All times are in seconds; those named At or From count from the
// start of the run.
type Run struct {
	Backend  string            `json:"backend"`
	Seed     uint64            `json:"seed"`
	Started  time.Time         `json:"started"`
	Duration float64           `json:"duration_s"` // from the first command to the last
	Lifetime float64           `json:"token_lifetime_s"`
	Versions map[string]string `json:"versions"`
	Hardware string            `json:"hardware"`

	Faults    int              `json:"faults"`
	Kinds     []Kind           `json:"kinds"`
	Transfers map[string]Tally `json:"transfers"` // by kind of transfer
	Controls  map[string]Tally `json:"controls"`  // the same transfers to the same archive without OAuth
	Tokens    Tally            `json:"tokens"`    // results of POST .../token at each node

	// Excused counts the failed transfers that broke no guarantee, by verdict.
	Excused map[history.Verdict]int `json:"excused"`

	Quiet        Quiet `json:"quiet"`
	Requests     int   `json:"token_requests"`
	Acquisitions int   `json:"acquisitions"`
	Extra        int   `json:"extra_acquisitions"`
	MostExtra    int   `json:"most_extra_per_fault_and_component"`

	// Aborts is how often Orthanc aborted when it was told to stop, or nil if that was not counted.
	Aborts *int `json:"orthanc_aborts_at_stop,omitempty"`

	Leaks    int `json:"secrets_found"`
	Searched int `json:"bytes_searched"`
}

// MeanExtra returns the mean number of unnecessary acquisitions per fault.
func (r Run) MeanExtra() float64 { return float64(r.Extra) / float64(max(r.Faults, 1)) }

// Ours returns how many transfers failed because of the product.
func (r Run) Ours() (n int) {
	for _, t := range r.Transfers {
		n += t.Ours
	}
	return n
}

// Total returns the number of transfers and how many of them failed for any reason.
func (r Run) Total() (all, failed int) { return sumTallies(r.Transfers) }

// ControlTotal is like Total for the transfers without OAuth.
func (r Run) ControlTotal() (all, failed int) { return sumTallies(r.Controls) }

func sumTallies(tallies map[string]Tally) (all, failed int) {
	for _, t := range tallies {
		all += t.Count
		failed += t.Failed
	}
	return all, failed
}

// Stall returns the longest stall of a transfer for which a live token was available.
func (r Run) Stall() Stall { return longestStall(r.Transfers) }

// ControlStall returns the longest stall of a transfer that needed no token, which shows the delay
// that the machine itself causes.
func (r Run) ControlStall() Stall { return longestStall(r.Controls) }

func longestStall(tallies map[string]Tally) (longest Stall) {
	for _, t := range tallies {
		if t.Stall.Seconds > longest.Seconds {
			longest = t.Stall
		}
	}
	return longest
}

// Kind holds the effects of one kind of fault. Faults overlap, so a failure, an acquisition or a
// stall may count for several kinds.
type Kind struct {
	Name         string  `json:"name"`
	Rows         string  `json:"rows"` // row numbers in the fault tables of chaos/faults.md
	Count        int     `json:"count"`
	Failed       int     `json:"failed"` // failed transfers that broke no guarantee
	Ours         int     `json:"ours"`   // transfers that failed because of the product
	Acquisitions int     `json:"acquisitions"`
	Extra        int     `json:"extra"` // unnecessary acquisitions; each counts for only one fault
	Stall        float64 `json:"longest_stall_s"`
}

// Tally holds the counts and latencies of one kind of request.
type Tally struct {
	Count  int     `json:"count"`
	Failed int     `json:"failed"`
	Ours   int     `json:"ours"` // failures that the product caused
	Median float64 `json:"median_in_quiet_s"`
	Stall  Stall   `json:"longest_stall"`
}

// Stall is how much longer than usual a request took although a live token was available and no
// fault affected its node.
type Stall struct {
	Seconds float64 `json:"seconds"`
	At      float64 `json:"at"`
	During  string  `json:"during"` // the faults that were active at the time
}

// Quiet holds the acquisitions of the fleet while no fault was active.
type Quiet struct {
	Seconds      float64 `json:"seconds"`
	Acquisitions int     `json:"acquisitions"`
	Extra        int     `json:"extra"` // unnecessary acquisitions in all fault-free periods of the run
	// PerPeriod is the number of acquisitions per refresh period of the key, which is two thirds of
	// a token's lifetime.
	PerPeriod float64 `json:"per_refresh_period"`
}

// Load reads dir/chaos/report.json. If the file does not exist, it returns an empty report.
func Load(dir string) (Report, error) {
	r := Report{Runs: map[string]Run{}}
	raw, err := os.ReadFile(filepath.Join(dir, "chaos", "report.json"))
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err == nil {
		err = json.Unmarshal(raw, &r)
	}
	if err != nil {
		return r, fmt.Errorf("read report: %w", err)
	}
	return r, nil
}

// Write writes chaos/report.json under the documentation folder dir, and its table into the contributors' page.
func (r Report) Write(dir string) error {
	raw, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return fmt.Errorf("encode report: %w", err)
	}
	if err := os.MkdirAll(filepath.Join(dir, "chaos"), 0o755); err != nil { //nolint:gosec // documentation is world-readable
		return fmt.Errorf("write report: %w", err)
	}
	if err := os.WriteFile(filepath.Join(dir, "chaos", "report.json"), append(raw, '\n'), 0o644); err != nil { //nolint:gosec // documentation is world-readable
		return fmt.Errorf("write report: %w", err)
	}
	return Section(ContributorFolder(dir), "make chaos", r.renderMarkdown())
}
