package apiclient

import (
	"fmt"
	"io"
	"net/http"
)

const (
	// maxResponseBytes limits a response, so that an endless one cannot use up the memory. The longest
	// response of a supported configuration lists the failures of 1,000 servers. Each has up to 128,
	// of less than 4 KiB each.
	maxResponseBytes = 512 << 20
	// maxErrorBytes is how much of an error response is read to find its cause.
	maxErrorBytes = 1 << 20
)

// ReadBody returns the whole body of a response. A body that is too long or cut off is an error of its
// own, because the part that has arrived would look like the response of another program.
func ReadBody(res *http.Response) ([]byte, error) { return readBodyUpTo(res, maxResponseBytes) }

func readBodyUpTo(res *http.Response, limit int64) ([]byte, error) {
	if res.ContentLength > limit {
		return nil, responseTooLongError(limit)
	}
	body, err := io.ReadAll(io.LimitReader(res.Body, limit+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("the response was cut off: %w; run the command again", err)
	case int64(len(body)) > limit:
		return nil, responseTooLongError(limit)
	}
	return body, nil
}

func responseTooLongError(limit int64) error {
	return instanceError{text: fmt.Sprintf("the response is longer than the limit of %d MiB; ask for less, for example for only one server", limit>>20)}
}
