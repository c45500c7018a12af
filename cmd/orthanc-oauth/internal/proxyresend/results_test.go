package proxyresend

import (
	"slices"
	"testing"
)

func TestResults_KeepEachCauseAndLeaveOutWhatIsNoFailure(t *testing.T) {
	r := results{}
	r.add(resultFailedAgain, "HTTP 507")
	r.add(resultFailedAgain, "HTTP 403")
	r.add(resultFailedAgain, "HTTP 507")
	r.add(resultStopped, "")
	r.add(resultArrived, "")
	r.add(resultHeld, "")
	want := []string{
		"1 study has not arrived (not sent yet; repeat this command)",
		"1 study has not arrived (failed again: HTTP 403)",
		"2 studies have not arrived (failed again: HTTP 507)",
	}
	if got := r.describeUnsent(); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestResults_CountEveryOtherKindAsUnsent(t *testing.T) {
	for kind := resultDropped + 1; kind <= resultNotCleared; kind++ {
		r := results{}
		r.add(kind, "")
		if len(r.describeUnsent()) != 1 {
			t.Errorf("kind %d would let the command succeed", kind)
		}
	}
}
