package apiclient

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
)

// Request calls the instance at url and returns the result.
type Request[T any] = func(ctx context.Context, c *Client, url string) T

// RequestAll sends request to all instances concurrently, and returns the results in the order of
// urls. Without urls, it uses the instance on this machine.
func RequestAll[T any](ctx context.Context, o Options, urls []string, request Request[T]) ([]T, error) {
	client, instances, err := o.Connect(urls)
	if err != nil {
		return nil, err
	}
	return RequestEach(ctx, client, instances, request), nil
}

// Connect returns a client for the instances at urls, and their addresses. A command that asks them
// twice calls it only once, because a password can be read from a pipe only once.
func (o Options) Connect(urls []string) (client *Client, instances []string, err error) {
	if o, instances, err = o.ResolveInstances(urls); err != nil {
		return nil, nil, err
	}
	client, err = o.NewClient()
	return client, instances, err
}

// RequestEach is like RequestAll for the results of Options.Connect.
func RequestEach[T any](ctx context.Context, client *Client, instances []string, request Request[T]) []T {
	results := make([]T, len(instances))
	var wg sync.WaitGroup
	for i, url := range instances {
		wg.Go(func() { results[i] = request(ctx, client, url) })
	}
	wg.Wait()
	return results
}

// Result is the result of a request to one instance.
type Result interface {
	Succeeded() bool // false makes the command exit with a failure
}

// ResultHeader is embedded in results. It names the instance, and holds the error if the request
// failed.
type ResultHeader struct {
	URL   string `json:"url"`
	Error string `json:"error,omitempty"`

	// IsWrongProgram says that another program has responded.
	IsWrongProgram bool `json:"-"`

	label string // summarizes Error if the instance did respond
}

// FailureLabel summarizes Error for a cell of a table.
func (h ResultHeader) FailureLabel() string { return cmp.Or(h.label, "no answer") }

// IsRefused reports whether the instance responded, but with an error.
func (h ResultHeader) IsRefused() bool { return h.label != "" }

// labelOf returns the value of ResultHeader.label for the error of a request.
func labelOf(err error) string {
	if _, ok := errors.AsType[AuthError](err); ok {
		return "login failed"
	}
	switch reported, ok := errors.AsType[instanceError](err); {
	case !ok:
		return ""
	case reported.isUnsupported:
		return "not supported"
	}
	return "error"
}

// Succeeded implements Result.
func (h ResultHeader) Succeeded() bool { return h.Error == "" }

// RequestAndPrint sends request to all instances and prints the results.
func RequestAndPrint[T Result](cmd *cobra.Command, o Options, urls []string, request Request[T], print func(io.Writer, []T) error) error {
	results, err := RequestAll(cmd.Context(), o, urls, request)
	if err != nil {
		return err
	}
	return PrintResults(cmd, o, results, print)
}

// PrintResults prints results as JSON or with print. It returns ErrReported if any result is not
// ok.
func PrintResults[T Result](cmd *cobra.Command, o Options, results []T, print func(io.Writer, []T) error) (err error) {
	if o.JSON {
		err = terminal.WriteJSON(cmd.OutOrStdout(), results)
	} else {
		if slices.ContainsFunc(results, isFromSidecar) {
			terminal.NoteSidecar(cmd.OutOrStdout())
		}
		err = print(o.Output(cmd), results)
	}
	if err == nil && slices.ContainsFunc(results, func(a T) bool { return !a.Succeeded() }) {
		err = terminal.ErrReported
	}
	return err
}

func isFromSidecar[T Result](result T) bool {
	r, knows := any(result).(interface{ IsSidecar() bool })
	return knows && r.IsSidecar()
}

// CheckResponded reports whether an instance responded. If it did not, CheckResponded adds a row
// and a note with the error.
func CheckResponded(t *terminal.Table, header ResultHeader) bool {
	if header.Error != "" {
		t.AddRow(header.URL, header.FailureLabel())
		t.AddNote(header.URL + ": " + header.Error)
	}
	return header.Error == ""
}
