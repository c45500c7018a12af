package verify

import (
	"errors"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/internal/domain/orthanc"
)

func TestCircuitBreaker_LeavesTimeoutsToARetrier(t *testing.T) {
	breaker := circuitBreaker{ignoresTimeouts: true}
	for range 2 * maxFailures {
		must(t, errors.Join(breaker.record(Unchecked, orthancrest.ErrTimeout), breaker.record(Listed, nil)))
	}
}

func TestCircuitBreaker_CountsFailuresAndTimeouts(t *testing.T) {
	type event struct {
		state State
		err   error
	}
	success := event{state: Listed}
	skip := event{state: Unstable}
	failure := event{Unchecked, orthanc.ErrMalformed}
	timeout := event{Unchecked, orthancrest.ErrTimeout}
	for name, c := range map[string]struct {
		events []event
		want   error
	}{
		"a success resets failures":         {[]event{failure, failure, success, failure, failure}, nil},
		"a skipped study does not":          {[]event{failure, skip, failure, skip, failure}, errFailuresInARow},
		"a success does not reset timeouts": {[]event{timeout, success, timeout, success, timeout}, errTimeouts},
	} {
		var breaker circuitBreaker
		var got error
		for _, e := range c.events {
			if got != nil {
				t.Errorf("%s: stopped early", name)
			}
			got = breaker.record(e.state, e.err)
		}
		if !errors.Is(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
