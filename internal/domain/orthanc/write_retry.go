package orthanc

import (
	"errors"
	"net/http"
)

// maxWriteAttempts bounds the attempts of one write. They need no pause, because PostgreSQL aborts
// a transaction only after the other one has committed.
const maxWriteAttempts = 5

// retryingAPI repeats idempotent writes that have failed. PostgreSQL aborts one of two
// transactions that overlap, and Orthanc does not repeat a transaction that fails at its commit.
// A later retry by the caller would leave new jobs out of the journal for seconds.
type retryingAPI struct{ API }

// Do implements API.
func (o retryingAPI) Do(request Request) (response Response, err error) {
	if request.Method != http.MethodPut && request.Method != http.MethodDelete {
		return o.API.Do(request)
	}
	err = retryWrite(func() error {
		response, err = o.API.Do(request)
		return err
	})
	return response, err
}

// SetGlobalProperty implements API.
func (o retryingAPI) SetGlobalProperty(id int, text string) error {
	return retryWrite(func() error { return o.API.SetGlobalProperty(id, text) })
}

func retryWrite(write func() error) error {
	for attempt := 1; ; attempt++ {
		err := write()
		if err == nil || errors.Is(err, ErrNotFound) || errors.Is(err, ErrConflict) || attempt == maxWriteAttempts {
			return err
		}
	}
}
