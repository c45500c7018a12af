//go:build chaos

package containers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/chaos/report"
	"orthanc-oauth/internal/testkit/idptest"
)

// maxPrinted limits how many failed or slow requests are printed.
const maxPrinted = 20

// judgedOp is a request with its verdict.
type judgedOp struct {
	clientOp
	verdict history.Verdict
	stall   time.Duration // time beyond the fault-free median; set only if a token was available throughout and the balancer tried only one node
}

// isProductFailure reports whether the request failed because of the product.
func (o judgedOp) isProductFailure() bool {
	return o.verdict == history.Broken && o.Failed != "" && o.server == archive
}

// evaluateRun judges the run, logs the results and writes the report.
func (r *suiteRunner) evaluateRun(ctx context.Context) {
	r.t.Helper()
	if err := r.injector.Err(); err != nil {
		r.addFailure("%v", err)
	}
	ledger, requests, err := r.w.buildLedger(ctx, r.load.ops)
	r.must(err)
	r.ledger = ledger
	counts, err := r.w.providerControl().Report(ctx)
	r.must(err)
	j := &history.Judge{Time: r.w.timeline, Book: ledger, Faults: r.injector.Faults()}
	extras := j.Extras()
	r.must(r.recordAnswerTimes(ctx))
	all := r.judgeAll(j)
	run := report.Run{
		Backend: r.w.backend, Seed: r.seed, Started: r.began, Lifetime: tokenLifetime.Seconds(),
		Faults: len(r.injector.Faults()), Requests: requests, Acquisitions: len(ledger.Grants), Extra: len(extras),
		Hardware:  report.Hardware(),
		Transfers: map[string]report.Tally{}, Controls: map[string]report.Tally{}, Excused: map[history.Verdict]int{},
	}
	for _, kind := range []string{stow, qido, retrieve} {
		run.Transfers[kind] = r.summarizeOps(all, kind, archive)
		run.Controls[kind] = r.summarizeOps(all, kind, control)
	}
	run.Tokens = r.summarizeOps(all, tokenOnly, archive)
	for _, o := range all {
		if o.isTransfer() && o.Failed != "" && !o.isProductFailure() {
			run.Excused[o.verdict]++
		}
	}
	run.Quiet = r.summarizeQuietPeriod(ledger, extras)
	for _, f := range r.injector.Faults() {
		for _, n := range f.Extras {
			run.MostExtra = max(run.MostExtra, n)
		}
	}
	run.Kinds = r.summarizeKinds(all, ledger)
	r.checkPromises(run, ledger, counts.Gate, extras)
	r.checkPrometheus(ctx)
	r.checkForLeaks(ctx, &run)
	run.Versions, run.Aborts = r.collectVersions(ctx), &r.w.aborts
	run.Duration = time.Since(r.began).Seconds()
	r.logSummary(run)
	r.writeReport(run)
	for _, reason := range r.failures {
		r.t.Error(reason)
	}
}

// judgeAll judges every request.
func (r *suiteRunner) judgeAll(j *history.Judge) []judgedOp {
	r.t.Helper()
	usual := map[string]time.Duration{}
	for _, kind := range []string{stow, qido, retrieve, tokenOnly} {
		for _, server := range []string{archive, control} {
			usual[kind+server] = r.quietMedian(kind, server)
		}
	}
	all, printed := make([]judgedOp, 0, len(r.load.ops)), 0
	for _, o := range r.load.ops {
		v := judgedOp{clientOp: o, verdict: r.verdictFor(j, o)}
		if longer := v.waitTime() - usual[o.kind+o.server]; v.Failed == "" && v.Node >= 0 && v.tried == 1 && j.Lent(o.Op) {
			v.stall = max(longer, 0)
		}
		if violation := v.isProductFailure() || v.verdict == history.Slow && o.server == archive && o.tried == 1; violation && printed < maxPrinted {
			printed++
			r.t.Logf("%s: %s of node %d from %v to %v: %s%s%s", v.verdict, v.kind, v.Node+1, v.Begun, v.Over, v.Failed, r.describeReachableTokens(j, v), r.describeFaultsDuring(v.Begun, v.Over))
		}
		all = append(all, v)
	}
	return all
}

func (r *suiteRunner) verdictFor(j *history.Judge, o clientOp) history.Verdict {
	if o.Node >= 0 {
		return j.Get(o.Op)
	}
	// No node responded. That is excused only if a node was down or disturbed during the request.
	for _, m := range j.Time.During(o.Begun-history.Pace, o.Over) {
		for n := range orthancCount {
			if m.Life[n] == 0 || m.Disturbed(n) {
				return history.Unanswered
			}
		}
	}
	return history.Broken
}

func (r *suiteRunner) describeReachableTokens(j *history.Judge, o judgedOp) string {
	if o.Node < 0 {
		return ""
	}
	return j.Within(o.Op)
}

// recordAnswerTimes fills in when the archive answered each transfer.
func (r *suiteRunner) recordAnswerTimes(ctx context.Context) error {
	marks, err := r.w.providerControl().Marks(ctx)
	when := map[string]time.Duration{}
	for _, m := range marks {
		when[m.Mark] = max(when[m.Mark], r.w.timeline.When(m.Over))
	}
	for i := range r.load.ops {
		r.load.ops[i].answeredAt = when[r.load.ops[i].mark]
	}
	return err
}

// quietMedian returns the median duration of a kind of request in the fault-free period.
func (r *suiteRunner) quietMedian(kind, server string) time.Duration {
	var took []time.Duration
	for _, o := range r.load.ops {
		if o.kind == kind && o.server == server && o.Failed == "" && o.Begun >= r.quietFrom && o.Over <= r.quietTo {
			took = append(took, o.waitTime())
		}
	}
	if len(took) == 0 {
		return 0
	}
	slices.Sort(took)
	return took[len(took)/2]
}

// describeFaultsDuring lists the faults that overlap a span of time.
func (r *suiteRunner) describeFaultsDuring(from, to time.Duration) string {
	var out strings.Builder
	for _, f := range r.injector.Faults() {
		if f.Begun <= to && from <= f.End {
			fmt.Fprintf(&out, "\n\t%s: %v to %v", f.What, f.Begun.Round(time.Millisecond), f.End.Round(time.Millisecond))
		}
	}
	return out.String()
}

func (r *suiteRunner) summarizeOps(all []judgedOp, kind, server string) (t report.Tally) {
	t.Median = r.quietMedian(kind, server).Seconds()
	for _, o := range all {
		if o.kind != kind || o.server != server {
			continue
		}
		t.Count++
		if o.Failed != "" {
			t.Failed++
		}
		if o.isProductFailure() {
			t.Ours++
		}
		if s := o.stall.Seconds(); s > t.Stall.Seconds {
			during := strings.ReplaceAll(strings.TrimSpace(r.describeFaultsDuring(o.Begun, o.Over)), "\n\t", "; ")
			t.Stall = report.Stall{Seconds: s, At: o.Begun.Seconds(), During: cmp.Or(during, "nothing")}
		}
	}
	return t
}

// summarizeQuietPeriod counts the acquisitions of the fault-free period. It also scales the count
// to one renewalAge, in which a fleet that shares its tokens should acquire exactly one.
func (r *suiteRunner) summarizeQuietPeriod(ledger *history.Book, extras []history.Extra) (q report.Quiet) {
	q.Seconds = (r.quietTo - r.quietFrom).Seconds()
	for _, g := range ledger.Grants {
		if g.Arrived >= r.quietFrom && g.Arrived < r.quietTo {
			q.Acquisitions++
		}
	}
	for _, e := range extras {
		if e.Fault == nil {
			q.Extra++
		}
	}
	q.PerPeriod = float64(q.Acquisitions) * renewalAge.Seconds() / q.Seconds
	return q
}

// summarizeKinds returns the effects of each kind of fault.
func (r *suiteRunner) summarizeKinds(all []judgedOp, ledger *history.Book) (out []report.Kind) {
	for _, k := range faultKinds() {
		row := report.Kind{Name: k.name, Rows: k.rows}
		var spans []*history.Fault
		for _, f := range r.injector.Faults() {
			if f.Kind == k.name {
				row.Count++
				spans = append(spans, f)
				for _, n := range f.Extras {
					row.Extra += n
				}
			}
		}
		for _, o := range all {
			if !o.isTransfer() || !overlapsFault(spans, o.Begun, o.Over, 0) {
				continue
			}
			row.Stall = max(row.Stall, o.stall.Seconds())
			switch {
			case o.isProductFailure():
				row.Ours++
			case o.Failed != "":
				row.Failed++
			}
		}
		for _, g := range ledger.Grants {
			if overlapsFault(spans, g.Arrived, g.Served, history.FaultTail) {
				row.Acquisitions++
			}
		}
		if row.Count > 0 {
			out = append(out, row)
		}
	}
	return out
}

// overlapsFault reports whether a span of time overlaps one of the faults, extended by tail.
func overlapsFault(faults []*history.Fault, from, to, tail time.Duration) bool {
	return slices.ContainsFunc(faults, func(f *history.Fault) bool { return f.Begun <= to && from <= f.End+tail })
}

// These are the limits, by backend, on the extra wait for a token and on the mean number of extra
// acquisitions per fault.
var (
	stallBounds = map[string]time.Duration{"gossip": 2 * time.Second, "redis": 500 * time.Millisecond}
	meanBounds  = map[string]float64{"gossip": history.MeanExtra}
)

// checkPromises records a failure for each broken promise. The time limit applies only to the wait
// for a token. The duration of a whole transfer depends on the machine's load, so it is only
// reported.
func (r *suiteRunner) checkPromises(run report.Run, ledger *history.Book, gate idptest.GateCounts, extras []history.Extra) {
	r.t.Helper()
	for _, e := range extras {
		r.t.Logf("extra: %v%s", e, r.describeFaultsDuring(e.Grant.Arrived-history.FaultTail, e.Grant.Arrived))
	}
	if n := run.Ours() + run.Tokens.Ours; n > 0 {
		r.addFailure("%d requests failed because of the product", n)
	}
	if run.Quiet.Extra > 0 {
		r.addFailure("%d extra acquisitions without a fault", run.Quiet.Extra)
	}
	if limit, ok := meanBounds[run.Backend]; ok && run.MeanExtra() > limit {
		r.addFailure("%.2f extra acquisitions per fault, at most %.2f are allowed", run.MeanExtra(), limit)
	}
	if limit, ok := stallBounds[run.Backend]; ok && run.Tokens.Stall.Seconds > limit.Seconds() {
		r.addFailure("a token took %.2f s longer than usual although one was in reach, at most %v is allowed (at %.1f s, during %s)",
			run.Tokens.Stall.Seconds, limit, run.Tokens.Stall.At, run.Tokens.Stall.During)
	}
	for _, problem := range slices.Concat(ledger.Regressed, ledger.Expired, r.w.crashes) {
		r.addFailure("%s", problem)
	}
	if gate.Unknown > 0 || gate.Missing > 0 {
		r.addFailure("the archive saw %d unknown and %d missing tokens", gate.Unknown, gate.Missing)
	}
}

// checkPrometheus checks that Prometheus scrapes every node.
func (r *suiteRunner) checkPrometheus(ctx context.Context) {
	r.t.Helper()
	var up struct {
		Data struct {
			Result []struct{ Value [2]any }
		}
	}
	c := r.w.nodes[0].directClient("")
	c.Base, c.User = "http://127.0.0.1:"+r.w.metrics, ""
	err := c.Get(ctx, "/api/v1/query?query=sum(up)", &up)
	if err != nil || len(up.Data.Result) != 1 || up.Data.Result[0].Value[1] != fmt.Sprint(orthancCount) {
		r.addFailure("Prometheus scrapes %+v, want %d nodes up: %v", up.Data.Result, orthancCount, err)
	}
}

// checkForLeaks searches all logs and responses for the planted secrets.
func (r *suiteRunner) checkForLeaks(ctx context.Context, run *report.Run) {
	r.t.Helper()
	found, searched, err := r.w.findLeaks(ctx)
	if err != nil {
		r.addFailure("%v", err)
	}
	for _, leak := range found {
		r.addFailure("leaked: %s", leak)
	}
	run.Leaks, run.Searched = len(found), searched
}

// collectVersions returns the versions of the software that took part in the run.
func (r *suiteRunner) collectVersions(ctx context.Context) map[string]string {
	v := map[string]string{}
	record := func(name string, args ...string) {
		if out, err := r.w.engine.runDocker(ctx, args...); err == nil {
			v[name], _, _ = strings.Cut(out, "\n")
		}
	}
	record("container engine", "version", "--format", "{{.Server.Version}}")
	record("kernel", "info", "--format", "{{.KernelVersion}}")
	record("processors", "info", "--format", "{{.NCPU}}")
	packages := func(id string, names ...string) {
		for _, name := range names {
			record(name, "exec", id, "dpkg-query", "-W", "-f", "${Version}", name)
		}
	}
	packages(r.w.nodes[0].id, "orthanc", "orthanc-dicomweb")
	for service, name := range map[string]string{"balancer": "nginx-light", "prometheus": "prometheus", "redis-primary": "redis-server"} {
		if id, err := r.w.engine.containerID(ctx, service); err == nil {
			packages(id, name)
		}
	}
	if version, err := r.w.nodes[0].pluginVersion(ctx); err == nil {
		v["orthanc-oauth"] = version
		v["orthanc-oauth, upgraded from"] = cmp.Or(r.w.previous, version)
	}
	return v
}

func (r *suiteRunner) logSummary(run report.Run) {
	r.t.Helper()
	all, failed := run.Total()
	r.t.Logf("%s: %d faults, %d transfers, %d failed (%d by us): %v", run.Backend, run.Faults, all, failed, run.Ours(), run.Excused)
	r.t.Logf("%d token requests, %d acquisitions, %d of them extra: %.2f a fault, %d at most, %d in quiet", run.Requests, run.Acquisitions, run.Extra, run.MeanExtra(), run.MostExtra, run.Quiet.Extra)
	r.t.Logf("in quiet: %d in %.0f s, %.1f a refresh period", run.Quiet.Acquisitions, run.Quiet.Seconds, run.Quiet.PerPeriod)
	r.t.Logf("longest stall of a transfer: %.2f s (without OAuth: %.2f s), of a token: %.2f s", run.Stall().Seconds, run.ControlStall().Seconds, run.Tokens.Stall.Seconds)
	for _, kind := range []string{stow, qido, retrieve} {
		r.t.Logf("%s: %+v, without OAuth %+v", kind, run.Transfers[kind], run.Controls[kind])
	}
	r.t.Logf("token: %+v", run.Tokens)
	r.t.Logf("Orthanc aborted by itself in %d of its stops (dicom-web 1.7 with jobs under way)", r.w.aborts)
	r.t.Logf("%d bytes of logs and answers searched, %d secrets found; took %.0f s", run.Searched, run.Leaks, run.Duration)
	r.t.Log("\n" + run.Table())
}

// writeReport adds the run to the report in the documentation folder, if one was given.
func (r *suiteRunner) writeReport(run report.Run) {
	r.t.Helper()
	if *docsFlag == "" {
		return
	}
	all, err := report.Load(*docsFlag)
	if err == nil {
		all.Runs[run.Backend] = run
		err = all.Write(*docsFlag)
	}
	r.must(errors.Join(err))
}
