package labels

import (
	"errors"
	"testing"
)

// An Orthanc that stops may never return, and the report of the lost studies would vanish with it.
func TestOffers_AreLeftToTheOrthancsThatKeepRunning(t *testing.T) {
	errRead := errors.New("the offer was read")
	l := newSync(&database{errs: map[string]error{"/": errRead}}, true)
	labels := []string{offerLabelPrefix + "other"}
	if err := l.takeOffers(labels); !errors.Is(err, errRead) {
		t.Errorf("a running Orthanc has not read the offer: %v", err)
	}
	l.rt.MarkStoppingLocked()
	if err := l.takeOffers(labels); err != nil {
		t.Errorf("during a stop: %v", err)
	}
}
