package verify

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/util/hint"
)

// These limits bound the memory for the response of an archive that ignores the limit or the filter.
const (
	maxQueryBytes   = 64 << 20
	maxQueryMatches = 100_000
)

// Orthanc passes on an archive's 400 and 404, reports its 429 as 400, and its other errors as 500.
var (
	errNotFound      = errors.New("the query failed with HTTP 404, and no similar query succeeded, so this may not mean \"no match\"; check the server's Url")
	errNull          = errors.New("the archive answered \"null\", and no similar query succeeded, so this may not mean \"no match\"; check the server's Url")
	errRejected      = errors.New("the query failed with HTTP 400: the archive rejects it, or its rate limit is exceeded")
	errArchiveFailed = errors.New("the query failed")
	errXML           = errors.New("the archive answers in XML, although JSON was requested; enable application/dicom+json for queries in the archive or its gateway")
	errTooLong       = fmt.Errorf("the response to a query exceeds the limit of %d results or %d MiB; check whether the archive ignores the query's filter and limit", maxQueryMatches, maxQueryBytes>>20)
)

// seeFailures adds to the error of a query where to find the archive's response.
func seeFailures(ctx context.Context, err error) error {
	advice := hint.Do("for the archive's response, run {command}, or with a sidecar, {command}", hint.Command{"failures"}, hint.Command{"failures", "--sidecar"})
	return fmt.Errorf("%w; %s", err, terminal.AdviseIn(ctx, advice))
}

// mayMeanNoMatch reports whether err is a response that some archives use for an empty result. A
// wrong Url or an unsupported route causes the same responses.
func mayMeanNoMatch(err error) bool { return errors.Is(err, errNotFound) || errors.Is(err, errNull) }

// attribute is an attribute in DICOM's JSON format. The decoder discards all values but the first.
type attribute struct{ Value [1]any }

// text returns the first value without padding. Archives send a count as a number or as a string.
func (a attribute) text() string {
	switch value := a.Value[0].(type) {
	case string:
		return strings.Trim(value, " \x00")
	case float64:
		return strconv.FormatFloat(value, 'f', -1, 64)
	}
	return ""
}

// match is one result of a query.
type match struct {
	StudyUID   attribute `json:"0020000D"`
	SeriesUID  attribute `json:"0020000E"`
	ImageUID   attribute `json:"00080018"`
	PatientID  attribute `json:"00100020"`
	ImageCount attribute `json:"00201208"`
}

// query is one QIDO-RS request.
type query struct {
	form      queryForm
	path      string
	arguments map[string]string
}

// queryForm groups the queries that an archive supports either all or not at all.
type queryForm struct {
	kind     queryKind
	bySeries bool
}

// isOptional reports whether a comparison can do without this form.
func (f queryForm) isOptional() bool {
	return f.kind == anyStudy || f.kind == anySeries || f.kind == laterPage || f == queryForm{kind: firstPage}
}

type queryKind int

const (
	anyStudy queryKind = iota
	anySeries
	studyByUID
	firstPage
	laterPage
	allImages
	imageByUID
)

// send sends a query through Orthanc's route "get" for the server. The route "qido" turns 204 into
// 400, so it cannot tell an absent study from a failed query.
func (q query) send(ctx context.Context, rest orthancrest.API, route string) ([]match, error) {
	request := map[string]any{
		"Uri":         q.path,
		"HttpHeaders": map[string]string{"Accept": "application/dicom+json"},
	}
	if len(q.arguments) > 0 {
		request["Arguments"] = q.arguments
	}
	var matches []match
	err := rest.With(ctx).Call(http.MethodPost, route, request, func(body io.Reader) (err error) {
		limited := &io.LimitedReader{R: body, N: maxQueryBytes}
		matches, err = decodeMatches(limited)
		if limited.N == 0 {
			return errTooLong
		}
		return err
	})
	if err != nil {
		return nil, explainQueryError(ctx, err)
	}
	return matches, nil
}

func decodeMatches(body io.Reader) (matches []match, err error) {
	const bytesToSniff = 512
	buffered := bufio.NewReader(body)
	start, err := buffered.Peek(bytesToSniff)
	isWholeBody := errors.Is(err, io.EOF)
	start = bytes.TrimSpace(start)
	switch {
	case err != nil && !isWholeBody:
		return nil, orthanc.ErrMalformed
	case isWholeBody && len(start) == 0: // Orthanc turns 204 into an empty 200.
		return nil, nil
	case isWholeBody && string(start) == "null":
		return nil, errNull
	case !bytes.HasPrefix(start, []byte("[")) && (bytes.Contains(start, []byte("dicom+xml")) || bytes.Contains(start, []byte("NativeDicomModel"))):
		return nil, errXML
	}
	count := 0
	err = orthanc.Each(func(m match) {
		if count++; count <= maxQueryMatches {
			matches = append(matches, m)
		}
	})(buffered)
	if count > maxQueryMatches {
		return nil, errTooLong
	}
	return matches, err
}

// explainQueryError says what the failure of a query means.
func explainQueryError(ctx context.Context, err error) error {
	switch status, isStatus := errors.AsType[orthancrest.StatusError](err); {
	case errors.Is(err, errNull), errors.Is(err, errXML), errors.Is(err, errTooLong), errors.Is(err, orthancrest.ErrDenied):
		return err
	case errors.Is(err, orthancrest.ErrTimeout):
		return fmt.Errorf("the query failed: %w; the archive is slow or unreachable, or its rate limit is exceeded; try again later, with --timeout 90s to wait for a quota per minute", err)
	case !isStatus:
		return fmt.Errorf("the query failed: %w", err)
	case status == http.StatusNotFound:
		return errNotFound
	case status == http.StatusBadRequest:
		return seeFailures(ctx, errRejected)
	default:
		return seeFailures(ctx, fmt.Errorf("%w with HTTP %d from Orthanc", errArchiveFailed, int(status)))
	}
}
