//go:build chaos

package containers

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/chaos/report"
	"orthanc-oauth/internal/testkit/idptest"
)

// maxPrinted limits how many cases of one violation are printed.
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

// evaluateRun judges the run, prints the results and writes the report.
func (r *suiteRunner) evaluateRun(ctx context.Context) {
	fmt.Fprintln(r.screen, "Checking each request and token, and searching the logs for secrets.")
	r.addInjectionErrors()
	ledger, requests, err := r.w.buildLedger(ctx, r.load.ops)
	r.must("read the identity provider's records", err)
	r.ledger = ledger
	counts, err := r.w.providerControl().Report(ctx)
	r.must("read the identity provider's records", err)
	j := &history.Judge{Time: r.w.timeline, Book: ledger, Faults: r.injector.Faults()}
	extras := j.Extras()
	r.must("read the archive's records", r.recordAnswerTimes(ctx))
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
	r.checkRequests(j, all)
	r.checkExtras(run, extras)
	r.checkPromises(run, ledger, counts.Gate)
	r.checkPrometheus(ctx)
	r.checkForLeaks(ctx, &run)
	run.Versions, run.Aborts = r.collectVersions(ctx), &r.w.aborts
	run.Duration = time.Since(r.began).Seconds()
	fmt.Fprintf(r.screen, "\n%s\nchaos/README.md explains this table.\n", run.Table())
	if r.w.aborts > 0 {
		fmt.Fprintln(r.screen, "Orthanc's own DICOMweb plugin can crash at a shutdown, even without orthanc-oauth. These crashes left no Go stack trace, so they do not fail the run.")
	}
	r.addError("save the details", r.writeDetails(run, j, all, extras))
	r.addError("write the figures", writeReport(run))
	r.verdict.run = &run
}

// judgeAll judges every request.
func (r *suiteRunner) judgeAll(j *history.Judge) []judgedOp {
	usual := map[string]time.Duration{}
	for _, kind := range []string{stow, qido, retrieve, tokenOnly} {
		for _, server := range []string{archive, control} {
			usual[kind+server] = r.quietMedian(kind, server)
		}
	}
	all := make([]judgedOp, 0, len(r.load.ops))
	for _, o := range r.load.ops {
		v := judgedOp{clientOp: o, verdict: r.verdictFor(j, o)}
		if longer := v.waitTime() - usual[o.kind+o.server]; v.Failed == "" && v.Node >= 0 && v.tried == 1 && j.Lent(o.Op) {
			v.stall = max(longer, 0)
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
			during := strings.Join(describeFaultsDuring(r.injector.Faults(), o.Begun, o.Over), "; ")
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

// checkRequests records a violation if a request has failed because of the product.
func (r *suiteRunner) checkRequests(j *history.Judge, all []judgedOp) {
	var cases []string
	for _, o := range all {
		if o.isProductFailure() {
			cases = append(cases, describeRequest(j, o))
		}
	}
	if len(cases) > 0 {
		r.addJudgedViolation("%s failed although a token was available and no fault explains the failure:%s", countOf(len(cases), "request"), listCases(cases))
	}
}

// checkExtras records a violation if the fleet has acquired too many unnecessary tokens.
func (r *suiteRunner) checkExtras(run report.Run, extras []history.Extra) {
	var all, withoutFault []string
	for _, e := range extras {
		all = append(all, describeExtra(e))
		if e.Fault == nil {
			withoutFault = append(withoutFault, describeExtra(e))
			if e.Grant.Served < r.quietTo {
				r.verdict.blamed = true // No fault had begun, so not even one that failed can explain this token.
			}
		}
	}
	if run.Quiet.Extra > 0 {
		r.addJudgedViolation("While no fault was active, the Orthancs requested %s instead of using one that the fleet already had:%s",
			countOf(run.Quiet.Extra, "unnecessary token"), listCases(withoutFault))
	}
	if limit, ok := meanBounds[run.Backend]; ok && run.MeanExtra() > limit {
		r.addJudgedViolation("In the whole run, the Orthancs requested %s, or %.2f per fault, and at most %.2f per fault are allowed:%s",
			countOf(run.Extra, "unnecessary token"), run.MeanExtra(), limit, listCases(all))
	}
}

// listCases puts each of the first cases of a violation on a new line.
func listCases(cases []string) string {
	text := "\n  " + strings.Join(cases[:min(len(cases), maxPrinted)], "\n  ")
	if len(cases) > maxPrinted {
		text += fmt.Sprintf("\n  … and %d more", len(cases)-maxPrinted)
	}
	return text
}

// checkPromises records a violation for each other broken promise. The time limit applies only to the
// wait for a token. The duration of a whole transfer depends on the machine's load, so it is only
// reported.
func (r *suiteRunner) checkPromises(run report.Run, ledger *history.Book, gate idptest.GateCounts) {
	stall := run.Tokens.Stall
	if limit, ok := stallBounds[run.Backend]; ok && stall.Seconds > limit.Seconds() {
		r.addJudgedViolation("At %s, getting a token took %.2f s longer than usual although the fleet had one. The limit is %s, which a busy machine can also exceed.\n  Active at that time: %s",
			formatClock(time.Duration(stall.At*float64(time.Second))), stall.Seconds, formatSeconds(limit), stall.During)
	}
	if cases := slices.Concat(ledger.Regressed, ledger.Expired); len(cases) > 0 {
		r.addJudgedViolation("The archive received %s with a token that the Orthanc knew to be revoked or expired:%s", countOf(len(cases), "request"), listCases(cases))
	}
	for _, crash := range r.w.crashes {
		r.addViolation("%s", crash)
	}
	if gate.Unknown > 0 || gate.Missing > 0 {
		r.addViolation("The archive received %d requests with an unknown token, and %d without a token", gate.Unknown, gate.Missing)
	}
}

// checkPrometheus checks that Prometheus scrapes every node.
func (r *suiteRunner) checkPrometheus(ctx context.Context) {
	var up struct {
		Data struct {
			Result []struct{ Value [2]any }
		}
	}
	c := r.w.nodes[0].directClient("")
	c.Base, c.User = "http://127.0.0.1:"+r.w.metrics, ""
	err := c.Get(ctx, "/api/v1/query?query=sum(up)", &up)
	if err != nil || len(up.Data.Result) != 1 || up.Data.Result[0].Value[1] != fmt.Sprint(orthancCount) {
		r.addFailure("Prometheus does not get the metrics of all %d Orthancs:\n  sum(up) is %v; error: %v", orthancCount, up.Data.Result, err)
	}
}

// checkForLeaks searches all logs and responses for the planted secrets.
func (r *suiteRunner) checkForLeaks(ctx context.Context, run *report.Run) {
	found, searched, err := r.w.findLeaks(ctx)
	r.addError("search the logs", err)
	for _, leak := range found {
		r.addViolation("A secret has leaked: %s", leak)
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

// writeReport adds the run to the report in the documentation folder, if one was given.
func writeReport(run report.Run) error {
	if *docsFlag == "" {
		return nil
	}
	all, err := report.Load(*docsFlag)
	if err == nil {
		all.Runs[run.Backend] = run
		err = all.Write(*docsFlag)
	}
	return err
}
