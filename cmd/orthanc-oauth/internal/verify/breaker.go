package verify

import (
	"errors"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/cmd/orthanc-oauth/internal/outage"
	"orthanc-oauth/internal/delivery/droprecord"
)

// maxFailures is the number of failures that end a comparison.
const maxFailures = 3

var (
	errFailuresInARow = errors.New("stopped after three failures in a row")
	errTimeouts       = errors.New("stopped after three timeouts")

	errStoppedByRateLimit = errors.New("stopped, so as not to send more queries to an archive that rejects them")
	errStoppedByDenial    = errors.New("stopped, because Orthanc denied a request")
)

// circuitBreaker ends a comparison that burdens a failing archive or Orthanc.
type circuitBreaker struct {
	failuresInARow int
	// A success does not reset timeouts. Orthanc keeps waiting for a query that was abandoned, so
	// each timeout can occupy one of its HTTP threads for a long time.
	timeouts int
	// ignoresTimeouts is set if a retrier paces the queries after a timeout.
	ignoresTimeouts bool
}

// record counts the result of one study, and returns an error if the comparison must end.
func (b *circuitBreaker) record(state State, err error) error {
	switch {
	case errors.Is(err, outage.ErrTooLong):
		return outage.ErrTooLong
	case errors.Is(err, errRateLimit):
		return errStoppedByRateLimit
	case errors.Is(err, orthancrest.ErrDenied):
		return errStoppedByDenial
	case state == Listed, state == Missing, state == Incomplete, state == Dropped, errors.Is(err, ErrOtherUIDs), errors.Is(err, errFormerPatient),
		errors.Is(err, droprecord.ErrDamaged), errors.Is(err, errUndecided):
		b.failuresInARow = 0
	case err != nil && !errors.Is(err, errUnusableUID):
		b.failuresInARow++
	}
	if errors.Is(err, orthancrest.ErrTimeout) && !b.ignoresTimeouts {
		b.timeouts++
	}
	switch {
	case b.failuresInARow >= maxFailures:
		return errFailuresInARow
	case b.timeouts >= maxFailures:
		return errTimeouts
	}
	return nil
}
