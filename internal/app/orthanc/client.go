// Package orthanc calls the Orthanc that has loaded the plugin. It wraps the routes for jobs, instances, labels and
// metadata, and finds out what that Orthanc can do. It also defines the lease on a study and how long it lasts
// (LeaseDuration), because both resending and forwarding use it. The package takes no lock, and never decides
// what is sent.
package orthanc

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"
)

// API is what the plugin's SDK offers. Its methods block and cannot be cancelled.
type API interface {
	// Do calls Orthanc's REST API. Any status other than 2xx is an error.
	Do(Request) (Response, error)
	// GlobalProperty returns a text from Orthanc's database, or "" if it has never been set.
	GlobalProperty(id int) (string, error)
	SetGlobalProperty(id int, text string) error
}

// Caller is the method Do of an API, for code that needs no other.
type Caller func(Request) (Response, error)

// Do calls c.
func (c Caller) Do(request Request) (Response, error) { return c(request) }

// Request is a call of Orthanc's REST API.
type Request struct {
	Method  string
	URI     string // Orthanc does not unescape it.
	IfMatch string // The header is omitted if this is empty.
	Body    []byte
	// OfPlugin is true for a route of another plugin. All other calls go straight to Orthanc, because
	// a plugin or script in front of its routes may hide or change what they return. The
	// authorization plugin, for example, hides all labels from a caller without a token.
	OfPlugin bool
}

// Response is the result of a successful Request.
type Response struct {
	ETag string
	Body []byte
}

// API.Do wraps these errors.
var (
	ErrNotFound = errors.New("unknown resource")
	ErrConflict = errors.New("the resource was changed concurrently")
)

// TimeLayout is Orthanc's format for times, which are in UTC and may have a fraction of a second.
const TimeLayout = "20060102T150405"

// ParseTime returns the zero time if the text is empty or invalid.
func ParseTime(text string) time.Time {
	parsed, _ := time.Parse(TimeLayout, text)
	return parsed
}

// Client wraps the REST routes that package resend needs.
type Client struct{ API }

// NewClient returns a client that repeats writes which the database has aborted.
func NewClient(api API) Client { return Client{retryingAPI{api}} }

// Call sends and receives JSON. Both body and result may be nil. A result of type *[]byte gets the response as it is.
func (c Client) Call(method, uri string, body, result any) error {
	return c.exchange(Request{Method: method, URI: uri}, body, result)
}

func (c Client) exchange(request Request, body, result any) error {
	if body != nil {
		request.Body, _ = json.Marshal(body) // The bodies consist of strings, numbers and times.
	}
	response, err := c.Do(request)
	if content, isRaw := result.(*[]byte); isRaw {
		*content = response.Body
	} else if err == nil && result != nil {
		err = json.Unmarshal(response.Body, result)
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", request.Method, request.URI, err)
	}
	return nil
}

// Get reads a route.
func (c Client) Get(uri string, result any) error { return c.Call(http.MethodGet, uri, nil, result) }

// NewRESTClient returns a client for a program outside Orthanc, which cannot use global properties.
func NewRESTClient(call Caller) Client { return Client{restOnly{call}} }

type restOnly struct{ Caller }

func (restOnly) GlobalProperty(int) (string, error)  { return "", errors.ErrUnsupported }
func (restOnly) SetGlobalProperty(int, string) error { return errors.ErrUnsupported }
