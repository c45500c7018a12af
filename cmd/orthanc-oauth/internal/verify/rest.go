package verify

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
)

// Client sends requests to Orthanc with the operator's credentials.
type Client interface {
	// Do sends a request, with body encoded as JSON unless it is nil.
	Do(ctx context.Context, method, url string, body any) (*http.Response, error)
}

var (
	errTimeout = errors.New("timeout")
	// errMalformed replaces the errors of the JSON decoder, which can quote patient data.
	errMalformed = errors.New("the response is incomplete or not in the expected format")
	errDenied    = errors.New("verify needs GET on /system, /tools/now, /plugins/dicom-web, /studies and the routes below it, and /dicom-web/servers, and POST on /dicom-web/servers/NAME/get, " +
		"which only queries; allow these for the user in Orthanc's Lua filter, or in ExtraPermissions of its authorization plugin; " +
		"that plugin may also need a token or an API key, so check --token-file and --token-header (see " + apiclient.LoginPage + ")")
)

// statusError is a response with a status other than 200. The body is left out, because it can
// contain patient data.
type statusError int

func (e statusError) Error() string { return fmt.Sprintf("Orthanc responded with HTTP %d", int(e)) }

func isNotFound(err error) bool { return errors.Is(err, statusError(http.StatusNotFound)) }

// restAPI calls Orthanc's REST API, with a time limit for each request.
type restAPI struct {
	client  Client
	baseURL string
	timeout time.Duration
	// hasAccess says that Orthanc has answered a request, so a 401 or 403 is not about the password.
	hasAccess bool
}

// call sends a request and passes the body of a successful response to read.
func (r restAPI) call(ctx context.Context, method, path string, body any, read func(io.Reader) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, r.timeout, errTimeout)
	defer cancel()
	response, err := r.client.Do(ctx, method, r.baseURL+path, body)
	if _, isAuthError := errors.AsType[apiclient.AuthError](err); isAuthError && r.hasAccess {
		route, _, _ := strings.Cut(path, "?")
		return fmt.Errorf("this user may read /system, but Orthanc denies %s %s; %w", method, route, errDenied)
	}
	if err == nil {
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return statusError(response.StatusCode)
		}
		err = read(response.Body)
	}
	if err != nil && errors.Is(context.Cause(ctx), errTimeout) {
		return fmt.Errorf("%w after %v", errTimeout, r.timeout)
	}
	return err
}

// get decodes the JSON response to a GET request.
func (r restAPI) get(ctx context.Context, path string, into any) error {
	return r.call(ctx, http.MethodGet, path, nil, func(body io.Reader) error {
		if json.NewDecoder(body).Decode(into) != nil {
			return errMalformed
		}
		return nil
	})
}

// getEach calls visit for each element of the JSON array at path.
func getEach[T any](ctx context.Context, r restAPI, path string, visit func(T)) error {
	return r.call(ctx, http.MethodGet, path, nil, func(body io.Reader) error { return decodeEach(body, visit) })
}

// decodeEach reads a JSON array one element at a time, so that a long response needs little
// memory. It fails unless the body is exactly one complete array.
func decodeEach[T any](body io.Reader, visit func(T)) error {
	decoder := json.NewDecoder(body)
	first, _ := decoder.Token() // After an error, first is nil.
	if first != json.Delim('[') {
		return errMalformed
	}
	for decoder.More() {
		var element T
		if decoder.Decode(&element) != nil {
			return errMalformed
		}
		visit(element)
	}
	if last, _ := decoder.Token(); last != json.Delim(']') { // After an error, last is nil.
		return errMalformed
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return errMalformed
	}
	return nil
}
