package resend

import (
	"errors"
	"net/http"
)

// maxWriteAttempts bounds the attempts of one write. They need no pause, because PostgreSQL aborts
// a transaction only after the other one has committed.
const maxWriteAttempts = 5

// retryingOrthanc repeats idempotent writes that have failed. PostgreSQL aborts one of two
// transactions that overlap, and Orthanc does not repeat a transaction that fails at its commit.
// Waiting for errorPause instead would leave new jobs out of the journal for seconds.
type retryingOrthanc struct{ Orthanc }

// Do implements Orthanc.
func (o retryingOrthanc) Do(request Request) (response Response, err error) {
	if request.Method != http.MethodPut && request.Method != http.MethodDelete {
		return o.Orthanc.Do(request)
	}
	err = retryWrite(func() error {
		response, err = o.Orthanc.Do(request)
		return err
	})
	return response, err
}

// SetGlobalProperty implements Orthanc.
func (o retryingOrthanc) SetGlobalProperty(id int, text string) error {
	return retryWrite(func() error { return o.Orthanc.SetGlobalProperty(id, text) })
}

func retryWrite(write func() error) error {
	for attempt := 1; ; attempt++ {
		err := write()
		if err == nil || errors.Is(err, ErrNotFound) || errors.Is(err, ErrConflict) || attempt == maxWriteAttempts {
			return err
		}
	}
}
