package cluster

import (
	"errors"
	"fmt"
	"testing"
)

func TestRestoreJoinError_KeepsTheTextAndWrapsOnlyItsCause(t *testing.T) {
	kinds := []error{errSelf, errWrongKey, errCertificate}
	for _, cause := range []error{errSelf, fmt.Errorf("%w: no proof", errWrongKey), certificateError{": expired"}, errors.New("refused")} {
		want := "join 192.0.2.1:7946: " + cause.Error()
		got := restoreJoinError(errors.New("1 error occurred:\n\t* failed to " + want + "\n\n"))
		if got.Error() != want {
			t.Errorf("got %q, want %q", got, want)
		}
		for _, kind := range kinds {
			if errors.Is(got, kind) != errors.Is(cause, kind) {
				t.Errorf("%q: errors.Is(%q) is %v", got, kind, errors.Is(got, kind))
			}
		}
	}
}
