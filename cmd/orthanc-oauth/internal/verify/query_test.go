package verify

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/internal/testkit/waitfor"
)

func TestQuery_NamesTheLimitThatAResponseExceeds(t *testing.T) {
	results := func(count int) string { return "[" + strings.Repeat("{},", count-1) + "{}]" }
	for name, c := range map[string]struct {
		body string
		want error
	}{
		"the most results": {results(maxQueryMatches), nil},
		"one more":         {results(maxQueryMatches + 1), errTooLong},
		"too many bytes":   {"[" + strings.Repeat(" ", maxQueryBytes) + "]", errTooLong},
	} {
		client := clientFunc(func(context.Context, string, string, any) (*http.Response, error) {
			return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(c.body))}, nil
		})
		if _, err := studyQuery("1.2").send(t.Context(), orthancrest.API{Client: client, Timeout: waitfor.HangTimeout}, "/get"); !errors.Is(err, c.want) {
			t.Errorf("%s: the error is %v, want %v", name, err, c.want)
		}
	}
}
