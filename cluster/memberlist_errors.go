package cluster

import (
	"errors"
	"fmt"
	"strings"
)

// restoreJoinError shortens an error of memberlist's Join, which is formatted as a list with one item, and
// wraps its cause again. memberlist keeps only the text of the transport's errors, so this is the one place
// that has to recognize them by their text.
func restoreJoinError(err error) error {
	text := strings.TrimSpace(strings.TrimPrefix(err.Error(), "1 error occurred:\n\t* failed to "))
	if before, detail, found := strings.Cut(text, errCertificate.Error()); found {
		return fmt.Errorf("%s%w", before, certificateError{detail})
	}
	for _, cause := range []error{errSelf, errWrongKey} {
		if before, after, found := strings.Cut(text, cause.Error()); found {
			return fmt.Errorf("%s%w%s", before, cause, after)
		}
	}
	return errors.New(text)
}
