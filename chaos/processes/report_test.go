//go:build chaos

package processes

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"orthanc-oauth/chaos/history"
)

// maxPrinted limits how many requests are printed for each verdict.
const maxPrinted = 20

// reportResults judges the run and logs the tables.
func (r *suiteRunner) reportResults() {
	r.t.Helper()
	if err := r.injector.Err(); err != nil {
		r.t.Error(err)
	}
	j := &history.Judge{Time: r.w.timeline, Book: r.w.services.ledger, Faults: r.injector.Faults()}
	for _, d := range r.w.services.denials {
		j.Denials = append(j.Denials, *d)
	}
	r.reportFaults()
	r.reportRequests(j)
	r.reportAcquisitions(j)
	r.checkTokensAndLogs()
}

func (r *suiteRunner) logTable(rows func(w *tabwriter.Writer)) {
	r.t.Helper()
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	rows(w)
	_ = w.Flush() // writing to memory cannot fail
	r.t.Log("\n" + text.String())
}

func (r *suiteRunner) reportFaults() {
	r.t.Helper()
	kinds := map[string]int{}
	for _, f := range r.injector.Faults() {
		kinds[f.Kind]++
	}
	minutes := r.w.timeline.Now().Minutes()
	r.logTable(func(w *tabwriter.Writer) {
		for _, k := range slices.Sorted(maps.Keys(kinds)) {
			fmt.Fprintf(w, "%s\t%d\n", k, kinds[k])
		}
		fmt.Fprintf(w, "faults\t%d in %.1f min, %.1f a minute\n", len(r.injector.Faults()), minutes, float64(len(r.injector.Faults()))/minutes)
		if len(r.convergenceTimes) > 0 {
			fmt.Fprintf(w, "one ring, one entry again after\t%v at most\n", slices.Max(r.convergenceTimes).Round(time.Millisecond))
		}
	})
}

func (r *suiteRunner) reportRequests(j *history.Judge) {
	r.t.Helper()
	verdicts := map[history.Verdict]int{}
	var slowest, slowestCalm history.Op
	for _, o := range r.load.notableOps {
		o.Stood = r.load.probe.stallDuring(o)
		v := j.Get(o)
		verdicts[v]++
		if v == history.Broken || v == history.Slow {
			if verdicts[v] > maxPrinted {
				r.t.Fail() // not printed, but counted in the table
			} else {
				r.t.Errorf("%s: node %d, %q (data path: %v), from %v to %v: %s%s%s", v, o.Node, o.Server, o.Data, o.Begun, o.Over, o.Failed, j.Within(o), r.describeFaultsNear(o)+r.nodeLogAround(o))
			}
		}
		if v == history.Recovering && verdicts[v] <= maxPrinted {
			r.t.Logf("%s: node %d, %q (data path: %v), from %v to %v: %s", v, o.Node, o.Server, o.Data, o.Begun, o.Over, o.Failed)
		}
		if o.Failed == "" && v != history.Excused && v != history.Unreached && o.Took() > slowest.Took() {
			slowest = o
		}
		if calm := j.Time.At(o.Begun).Calm() && j.Time.At(o.Over).Calm(); o.Failed == "" && calm && o.Took() > slowestCalm.Took() {
			slowestCalm = o
		}
	}
	r.logTable(func(w *tabwriter.Writer) {
		fmt.Fprintf(w, "gets\t%d\n", r.load.total)
		for _, v := range []history.Verdict{history.Broken, history.Slow, history.Recovering, history.Unlendable, history.InCooldown, history.Unreached, history.Denied, history.Excused} {
			fmt.Fprintf(w, "  %s\t%d\n", v, verdicts[v])
		}
		fmt.Fprintf(w, "slowest get that succeeded\t%v (node %d at %v)\n", slowest.Took().Round(time.Millisecond), slowest.Node, slowest.Begun.Round(time.Millisecond))
		fmt.Fprintf(w, "the archive alone was slow\t%d times\n", len(r.load.probe.slow))
		fmt.Fprintf(w, "slowest with no fault about\tat most %v\n", max(slowestCalm.Took(), notableLatency).Round(time.Millisecond))
	})
}

// describeFaultsNear lists the faults that were active during a request, or had ended at most
// history.FaultTail before it.
func (r *suiteRunner) describeFaultsNear(o history.Op) string {
	var out strings.Builder
	for _, f := range r.injector.Faults() {
		if f.Begun <= o.Over && o.Begun <= f.End+history.FaultTail {
			fmt.Fprintf(&out, "\n\t%s: %v to %v", f.What, f.Begun.Round(time.Millisecond), f.End.Round(time.Millisecond))
		}
	}
	return out.String()
}

var requestLogPattern = regexp.MustCompile(`msg="request failed"|endpoint=token`)

// nodeLogAround returns the log of a request's node from shortly before the request until its end,
// without the lines about client requests.
func (r *suiteRunner) nodeLogAround(o history.Op) string {
	const before, maxLines = 15 * time.Second, 30
	var lines []string
	for _, p := range r.w.fleet.Processes() {
		if !strings.HasPrefix(p.Name, fmt.Sprintf("n%d-", o.Node)) {
			continue
		}
		for line := range strings.Lines(p.Log(8 << 20)) {
			stamp, _, _ := strings.Cut(strings.TrimPrefix(line, "time="), " ")
			at, err := time.Parse(time.RFC3339Nano, stamp)
			since := o.Begun - r.w.timeline.When(at)
			if err == nil && since < before && r.w.timeline.When(at) <= o.Over+history.Pace && !requestLogPattern.MatchString(line) {
				lines = append(lines, strings.TrimSpace(line))
			}
		}
	}
	return "\n\t" + strings.Join(lines[max(0, len(lines)-maxLines):], "\n\t")
}

func (r *suiteRunner) reportAcquisitions(j *history.Judge) {
	r.t.Helper()
	if !r.w.net.namespaces {
		r.t.Logf("%d acquisitions; which node asked is not known on loopback", len(r.w.services.ledger.Grants))
		return
	}
	extras := j.Extras()
	quiet, maxExtra := 0, 0
	var summary strings.Builder // repeated in the error, because a report of CI may show only the last lines
	for _, e := range extras {
		r.t.Logf("extra: %v%s", e, r.describeFaultsNear(history.Op{Begun: e.Grant.Arrived, Over: e.Grant.Arrived}))
		fmt.Fprintf(&summary, "\n\t%v", e)
		if e.Fault == nil {
			quiet++
		}
	}
	for _, f := range r.injector.Faults() {
		for _, n := range f.Extras {
			maxExtra = max(maxExtra, n)
		}
	}
	mean := float64(len(extras)) / float64(max(len(r.injector.Faults()), 1))
	r.logTable(func(w *tabwriter.Writer) {
		fmt.Fprintf(w, "token requests, acquisitions\t%d, %d\n", r.w.services.tokenRequests, len(r.w.services.ledger.Grants))
		fmt.Fprintf(w, "extra acquisitions\t%d\n", len(extras))
		fmt.Fprintf(w, "  in quiet\t%d\n", quiet)
		fmt.Fprintf(w, "  per fault, mean\t%.3f\n", mean)
		fmt.Fprintf(w, "  per fault and component, most\t%d\n", maxExtra)
	})
	if quiet > 0 || maxExtra > history.MaxExtra || mean > history.MeanExtra {
		r.t.Errorf("extra acquisitions: %d without a fault, %.3f per fault, %d at most; the limits are 0, %v, %d%s",
			quiet, mean, maxExtra, history.MeanExtra, history.MaxExtra, &summary)
	}
}

// checkTokensAndLogs checks that no unknown, expired or replaced token was sent and that no secret was
// logged.
func (r *suiteRunner) checkTokensAndLogs() {
	r.t.Helper()
	for _, gates := range r.w.services.gates {
		for i := range gates {
			if c := gates[i].Counts(); c.Unknown > 0 || c.Missing > 0 {
				r.t.Errorf("%s: the archive saw %d unknown and %d missing tokens", gates[i].name, c.Unknown, c.Missing)
			}
		}
	}
	for _, problem := range slices.Concat(r.w.services.ledger.Regressed, r.w.services.ledger.Expired) {
		r.t.Error(problem)
	}
	secrets := []string{r.w.client.Secrets[0], r.w.gossipKey, userPassword, adminToken}
	for _, g := range r.w.services.ledger.Grants {
		secrets = append(secrets, g.Token)
	}
	for _, p := range r.w.fleet.Processes() {
		text := p.Log(8 << 20)
		for _, s := range secrets {
			if strings.Contains(text, s) {
				r.t.Errorf("the log of %s holds a secret: %.12s...", p.Name, s)
			}
		}
	}
}
