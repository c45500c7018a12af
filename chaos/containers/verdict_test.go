//go:build chaos

package containers

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"orthanc-oauth/chaos/history"
	"orthanc-oauth/chaos/report"
)

// violationError marks an error as the product's fault. Any other error may be that of the machine.
type violationError struct{ error }

// runVerdict collects the result of a run.
type runVerdict struct {
	run         *report.Run // nil until the run has been judged
	reasons     []string    // why the run has failed, with one sentence for each reason
	faultFailed bool        // whether a fault has ended with an error
	blamed      bool        // whether one of the reasons is the product's fault
}

// addFailure fails the run. The verdict repeats only the first line of the reason, so a longer reason
// is also printed at once.
func (r *suiteRunner) addFailure(format string, args ...any) {
	text := strings.TrimSpace(fmt.Sprintf(format, args...))
	reason, _, hasDetails := strings.Cut(text, "\n")
	reason = strings.TrimRight(reason, ":.") + "."
	if hasDetails {
		fmt.Fprintf(r.screen, "\n%s\n", text)
		reason += " The details are above."
	}
	r.verdict.reasons = append(r.verdict.reasons, reason)
}

// addViolation is like addFailure for a guarantee that the product has broken.
func (r *suiteRunner) addViolation(format string, args ...any) {
	r.verdict.blamed = true
	r.addFailure(format, args...)
}

// addJudgedViolation is like addViolation for a finding that relies on the record of faults. A fault
// that has ended with an error is missing from that record, so the product is not blamed then.
func (r *suiteRunner) addJudgedViolation(format string, args ...any) {
	if r.injector.Err() == nil {
		r.verdict.blamed = true
	}
	r.addFailure(format, args...)
}

// addError fails the run if err is not nil. The step says what the suite was trying to do.
func (r *suiteRunner) addError(step string, err error) {
	if _, isViolation := errors.AsType[violationError](err); isViolation {
		r.addViolation("The product has failed a check: %v", err)
	} else if err != nil {
		r.addFailure("The suite could not %s: %v", step, err)
	}
}

// addInjectionErrors fails the run for each fault that has ended with an error.
func (r *suiteRunner) addInjectionErrors() {
	for _, err := range r.injector.Errors() {
		r.verdict.faultFailed = true
		r.addError("inject or undo a fault", err)
	}
}

// must is like addError, and also ends the run.
func (r *suiteRunner) must(step string, err error) {
	if err != nil {
		r.addError(step, err)
		r.t.FailNow()
	}
}

// deliverVerdict sets the result of the test. It prints the verdict, or leaves it for scripts/suite,
// which prints those of all backends together.
func (r *suiteRunner) deliverVerdict() {
	if !r.verdict.passed() {
		r.t.Fail()
	}
	text := r.verdict.describe(r.w.backend, r.folder)
	if *verdictFlag == "" {
		fmt.Fprint(r.screen, "\n"+text)
	} else if err := os.WriteFile(*verdictFlag, []byte(text), 0o600); err != nil {
		r.t.Errorf("%s%v", text, err)
	}
}

func (v runVerdict) passed() bool { return v.run != nil && len(v.reasons) == 0 }

func (v runVerdict) describe(backend, folder string) string {
	if v.passed() {
		return fmt.Sprintf("PASSED with %s: %s\n", backend, describeTransfers(*v.run))
	}
	summary := "the suite could not complete a step. That does not show whether the product or the machine is at fault."
	if v.faultFailed {
		summary = "a fault could not be injected or undone. That can also cause other failures, so the run does not show whether the product is at fault."
	}
	if v.blamed {
		summary = "the product has broken a guarantee. See docs/design/protocol.md#guarantees."
	}
	lines := append([]string{summary}, v.reasons...)
	return fmt.Sprintf("FAILED with %s: %s\n  The logs are in %s\n", backend, strings.Join(lines, "\n  - "), folder)
}

// describeTransfers explains the failed transfers of a run that has passed.
func describeTransfers(run report.Run) string {
	all, failed := run.Total()
	totals := fmt.Sprintf("%s and %s.", countOf(run.Faults, "fault"), countOf(all, "transfer"))
	if failed == 0 {
		return totals + " No transfer failed."
	}
	var causes []string
	add := func(count int, cause string) {
		if count > 0 {
			causes = append(causes, fmt.Sprintf("%d %s", count, cause))
		}
	}
	add(run.Excused[history.Excused]+run.Excused[history.Unanswered], "while their Orthanc was down or restarting")
	add(run.Excused[history.Unreached], "during a network fault")
	add(run.Excused[history.Unlendable], "while the identity provider issued no token")
	add(run.Excused[history.Recovering]+run.Excused[history.InCooldown], "during the wait before the next token request")
	return fmt.Sprintf("%s %s failed: %s. None is unexplained, so the product was not at fault.",
		totals, countOf(failed, "transfer"), strings.Join(causes, ", "))
}
