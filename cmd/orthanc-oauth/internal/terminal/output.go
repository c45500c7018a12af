package terminal

import (
	"encoding/json"
	"errors"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"orthanc-oauth/internal/secret"
	"orthanc-oauth/internal/util/sanitize"
)

// WithoutPeriod lets a sentence continue after an error. The error texts of Windows end with a period.
func WithoutPeriod(err error) error { return trimmedError{err} }

type trimmedError struct{ error }

func (e trimmedError) Error() string { return strings.TrimSuffix(e.error.Error(), ".") }

func (e trimmedError) Unwrap() error { return e.error }

// IndentedJSON returns value as the content of a JSON file.
func IndentedJSON(value any) []byte {
	text, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return []byte(err.Error())
	}
	return append(text, '\n')
}

// WriteJSON writes value as indented JSON that is safe to show on a terminal.
func WriteJSON(w io.Writer, value any) error {
	enc := json.NewEncoder(sanitize.Writer{To: w})
	enc.SetIndent("", "  ")
	enc.SetEscapeHTML(false)
	return enc.Encode(value)
}

// PrintErrors prints err, with one line for each error that it joins.
func PrintErrors(cmd *cobra.Command, err error) {
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		cmd.PrintErrf("error: %s\n", sanitize.Line(secret.HideQuotedPasswords(err.Error())))
		return
	}
	for _, err := range joined.Unwrap() {
		PrintErrors(cmd, err)
	}
}

// ErrReported makes a command fail without a further message, because it has already printed the
// reason.
var ErrReported = errors.New("reported")
