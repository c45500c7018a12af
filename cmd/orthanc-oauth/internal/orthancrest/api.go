// Package orthancrest is the command's client for Orthanc's REST API. Each request
// has a time limit, and no error quotes a response, because that can contain patient data.
package orthancrest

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
	"orthanc-oauth/internal/app/orthanc"
)

// Client sends requests to Orthanc with the operator's credentials.
type Client interface {
	// Do sends a request, with body encoded as JSON unless it is nil.
	Do(ctx context.Context, method, url string, body any) (*http.Response, error)
}

var (
	// ErrTimeout means that a request has reached API.Timeout.
	ErrTimeout = errors.New("timeout")
	// ErrMalformed replaces the errors of the JSON decoder, which can quote patient data.
	ErrMalformed      = errors.New("the response is incomplete or not in the expected format")
	errConnectionLost = errors.New("the connection to Orthanc was lost; if Orthanc is restarting, wait until it is running")
	// ErrDenied means that Orthanc accepts the login, but not for this route.
	ErrDenied = errors.New("verify needs GET on /system, /tools/now, /plugins/dicom-web, /studies and the routes below it, /dicom-web/servers and /dicomweb-oauth/servers, below /instances for patterns and accession numbers, and POST on /dicom-web/servers/NAME/get, " +
		"which only queries; send also needs GET on /jobs, /jobs/ID and below /dicomweb-oauth, and POST on /dicom-web/servers/NAME/stow and /jobs/ID/cancel; resend may also need GET below /patients and /instances, POST on /tools/find, and PUT on a study's metadata; " +
		"allow these for the user in Orthanc's Lua filter, or in ExtraPermissions of its authorization plugin; " +
		"that plugin may also need a token or an API key, so check --token-file and --token-header, or --orthanc-token-file for a sidecar's resend (see " + apiclient.LoginPage + ")")
)

// StatusError is a response with a status other than 200.
type StatusError int

func (e StatusError) Error() string { return fmt.Sprintf("Orthanc responded with HTTP %d", int(e)) }

// Is gives the code that is shared with the plugin the errors that it expects.
func (e StatusError) Is(target error) bool {
	return e == http.StatusNotFound && target == orthanc.ErrNotFound || e == http.StatusConflict && target == orthanc.ErrConflict
}

// IsNotFound reports whether Orthanc has responded with 404.
func IsNotFound(err error) bool { return errors.Is(err, orthanc.ErrNotFound) }

// API is the REST API of one Orthanc.
type API struct {
	Client  Client
	BaseURL string
	Timeout time.Duration // This is the limit for each request.
	// HasAccess says that Orthanc has answered a request, so a 401 or 403 is not about the password.
	HasAccess bool
}

// Of returns the API of an instance's Orthanc.
func Of(c *apiclient.Client, instance string, isSidecar bool) (API, error) {
	c, address, err := c.OrthancOf(instance, isSidecar)
	if err != nil {
		return API{BaseURL: address}, err
	}
	return API{Client: c.WithoutTimeout(), BaseURL: address, Timeout: apiclient.OrthancTimeout}, nil
}

// Caller adapts the API to the code that is shared with the plugin.
func (a API) Caller(ctx context.Context) orthanc.Caller {
	return func(request orthanc.Request) (response orthanc.Response, err error) {
		var body any
		if request.Body != nil {
			body = apiclient.ConditionalBody{RawMessage: request.Body, IfMatch: request.IfMatch}
		}
		err = a.exchange(ctx, request.Method, request.URI, body, func(r *http.Response) (err error) {
			response.ETag = r.Header.Get("ETag")
			response.Body, err = apiclient.ReadBody(r)
			return err
		})
		return response, err
	}
}

// Call sends a request and passes the body of a successful response to read.
func (a API) Call(ctx context.Context, method, path string, body any, read func(io.Reader) error) error {
	return a.exchange(ctx, method, path, body, func(r *http.Response) error { return read(r.Body) })
}

func (a API) exchange(ctx context.Context, method, path string, body any, read func(*http.Response) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, a.Timeout, ErrTimeout)
	defer cancel()
	response, err := a.Client.Do(ctx, method, a.BaseURL+path, body)
	if _, isAuthError := errors.AsType[apiclient.AuthError](err); isAuthError && a.HasAccess {
		route, _, _ := strings.Cut(path, "?")
		return fmt.Errorf("this user may read /system, but Orthanc denies %s %s; %w", method, route, ErrDenied)
	}
	if err != nil && a.HasAccess && ctx.Err() == nil { // The client's advice would doubt an address that has worked.
		return errConnectionLost
	}
	if err == nil {
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return StatusError(response.StatusCode)
		}
		err = read(response)
	}
	if err != nil && errors.Is(context.Cause(ctx), ErrTimeout) {
		return fmt.Errorf("%w after %v", ErrTimeout, a.Timeout)
	}
	return err
}

// Get decodes the JSON response to a GET request, or copies any response into a *[]byte.
func (a API) Get(ctx context.Context, path string, into any) error {
	return a.Call(ctx, http.MethodGet, path, nil, decodeInto(into))
}

// Post sends body as JSON, and decodes the JSON response.
func (a API) Post(ctx context.Context, path string, body, into any) error {
	return a.Call(ctx, http.MethodPost, path, body, decodeInto(into))
}

func decodeInto(into any) func(io.Reader) error {
	return func(body io.Reader) (err error) {
		if content, isRaw := into.(*[]byte); isRaw {
			*content, err = io.ReadAll(body)
			return err
		}
		if json.NewDecoder(body).Decode(into) != nil {
			return ErrMalformed
		}
		return nil
	}
}

// GetEach calls visit for each element of the JSON array at path.
func GetEach[T any](ctx context.Context, a API, path string, visit func(T)) error {
	return a.Call(ctx, http.MethodGet, path, nil, func(body io.Reader) error { return DecodeEach(body, visit) })
}

// DecodeEach reads a JSON array one element at a time, so that a long response needs little
// memory. It fails unless the body is exactly one complete array.
func DecodeEach[T any](body io.Reader, visit func(T)) error {
	decoder := json.NewDecoder(body)
	first, _ := decoder.Token() // After an error, first is nil.
	if first != json.Delim('[') {
		return ErrMalformed
	}
	for decoder.More() {
		var element T
		if decoder.Decode(&element) != nil {
			return ErrMalformed
		}
		visit(element)
	}
	if last, _ := decoder.Token(); last != json.Delim(']') { // After an error, last is nil.
		return ErrMalformed
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return ErrMalformed
	}
	return nil
}
