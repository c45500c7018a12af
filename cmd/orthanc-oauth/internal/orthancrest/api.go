// Package orthancrest is the commands' transport for package orthanc. Each request
// has a time limit, and no error quotes a response, because that can contain patient data.
package orthancrest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/internal/domain/orthanc"
)

// Client sends requests to Orthanc with the operator's credentials.
type Client interface {
	// Do sends a request, with body encoded as JSON unless it is nil.
	Do(ctx context.Context, method, url string, body any) (*http.Response, error)
}

var (
	// ErrTimeout means that a request has reached API.Timeout.
	ErrTimeout        = errors.New("timeout")
	errConnectionLost = errors.New("the connection to Orthanc was lost; if Orthanc is restarting, wait until it is running")
	// ErrDenied means that Orthanc accepts the login, but not for this route.
	ErrDenied = errors.New("allow the routes of the commands for this user in Orthanc's Lua filter, or in ExtraPermissions of its authorization plugin; " +
		"that plugin may also need a token or an API key, so check --token-file and --token-header, or --orthanc-token-file with a sidecar; the routes are listed in " + apiclient.LoginPage)
)

// StatusError is a response with a status other than 200.
type StatusError int

func (e StatusError) Error() string { return fmt.Sprintf("Orthanc responded with HTTP %d", int(e)) }

// Is matches the errors that orthanc.Transport names.
func (e StatusError) Is(target error) bool {
	return e == http.StatusNotFound && target == orthanc.ErrNotFound || e == http.StatusConflict && target == orthanc.ErrConflict
}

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

// With returns a client whose requests end when ctx does.
func (a API) With(ctx context.Context) orthanc.Client {
	return orthanc.Client{Transport: transport{a, ctx}}
}

// transport holds a context, because orthanc.Transport has none: the plugin's calls cannot be cancelled.
type transport struct {
	API
	ctx context.Context
}

// Do implements orthanc.Transport.
func (t transport) Do(request orthanc.Request) (result orthanc.Response, err error) {
	ctx, cancel := context.WithTimeoutCause(t.ctx, t.Timeout, ErrTimeout)
	defer cancel()
	var body any
	if request.Body != nil {
		body = apiclient.ConditionalBody{RawMessage: request.Body, IfMatch: request.IfMatch}
	}
	response, err := t.Client.Do(ctx, request.Method, t.BaseURL+request.URI, body)
	if _, isAuthError := errors.AsType[apiclient.AuthError](err); isAuthError && t.HasAccess {
		route, _, _ := strings.Cut(request.URI, "?")
		return result, fmt.Errorf("this user may read /system, but Orthanc denies %s %s; %w", request.Method, route, ErrDenied)
	}
	if err != nil && t.HasAccess && ctx.Err() == nil { // The client's advice would doubt an address that has worked.
		return result, errConnectionLost
	}
	if err == nil {
		defer response.Body.Close()
		result, err = readResponse(response, request.Read)
	}
	if err != nil && errors.Is(context.Cause(ctx), ErrTimeout) {
		err = fmt.Errorf("%w after %v", ErrTimeout, t.Timeout)
	}
	return result, err
}

func readResponse(response *http.Response, read func(io.Reader) error) (orthanc.Response, error) {
	switch {
	case response.StatusCode != http.StatusOK:
		return orthanc.Response{}, StatusError(response.StatusCode)
	case read != nil:
		return orthanc.Response{WasRead: true}, read(response.Body)
	}
	body, err := apiclient.ReadBody(response)
	return orthanc.Response{ETag: response.Header.Get("ETag"), Body: body}, err
}
