// Package orthanc is the client for Orthanc's REST API. The plugin and the commands share it, and differ only in their
// Transport. It has the routes for jobs, studies, instances, labels and metadata, and finds out what an Orthanc can do.
// It also defines the lease on a study and how long it lasts (LeaseDuration), because both resending and forwarding use
// it. The package takes no lock, and never decides what is sent.
package orthanc

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"
)

// Transport carries requests to Orthanc: through the plugin's SDK, or over HTTP.
type Transport interface {
	// Do blocks until Orthanc has responded. Any status other than 2xx is an error.
	Do(Request) (Response, error)
}

// Properties are numbered texts in Orthanc's database, which only a plugin can reach.
type Properties interface {
	// GlobalProperty returns "" if the property has never been set.
	GlobalProperty(id int) (string, error)
	SetGlobalProperty(id int, text string) error
}

// API is what the plugin's SDK offers. Its methods cannot be cancelled.
type API interface {
	Transport
	Properties
}

// Request is a call of Orthanc's REST API.
type Request struct {
	Method  string
	URI     string // Orthanc does not unescape it if it comes from the plugin.
	IfMatch string // The header is omitted if this is empty.
	Body    []byte
	// OfPlugin is true for a route of another plugin. All other calls of the plugin go straight to Orthanc, because
	// a plugin or script in front of its routes may hide or change what they return. The
	// authorization plugin, for example, hides all labels from a caller without a token.
	OfPlugin bool
	// Read, if it is set, lets a transport pass on the response's body while it arrives.
	Read func(io.Reader) error
}

// Response is the result of a successful Request.
type Response struct {
	ETag    string
	Body    []byte
	WasRead bool // The body has gone to Request.Read instead.
}

// Transport.Do wraps these errors.
var (
	ErrNotFound = errors.New("unknown resource")
	ErrConflict = errors.New("the resource was changed concurrently")
)

// ErrMalformed replaces the errors of the JSON decoder, which can quote patient data.
var ErrMalformed = errors.New("the response is incomplete or not in the expected format")

// IsNotFound reports whether Orthanc lacks the resource or the route.
func IsNotFound(err error) bool { return errors.Is(err, ErrNotFound) }

// TimeLayout is Orthanc's format for times, which are in UTC and may have a fraction of a second.
const TimeLayout = "20060102T150405"

// ParseTime returns the zero time if the text is empty or invalid.
func ParseTime(text string) time.Time {
	parsed, _ := time.Parse(TimeLayout, text)
	return parsed
}

// Client calls one Orthanc. A client that is not from NewClient needs only a Transport.
type Client struct {
	Transport
	Properties

	namesRoutes bool
}

// NewClient returns the plugin's client. It repeats writes which the database has aborted, and its errors name the
// route, because they go to a log.
func NewClient(api API) Client {
	return Client{Transport: retryingAPI{api}, Properties: retryingAPI{api}, namesRoutes: true}
}

// Get reads a route.
func (c Client) Get(uri string, result any) error { return c.Call(http.MethodGet, uri, nil, result) }

// Call sends and receives JSON. Both body and result may be nil. A result of type *[]byte gets the response as it is.
// One of type func(io.Reader) error reads it, so that a long response needs little memory.
func (c Client) Call(method, uri string, body, result any) error {
	return c.exchange(Request{Method: method, URI: uri}, body, result)
}

func (c Client) exchange(request Request, body, result any) error {
	if body != nil {
		request.Body, _ = json.Marshal(body) // The bodies consist of strings, numbers and times.
	}
	request.Read, _ = result.(func(io.Reader) error)
	response, err := c.Do(request)
	if err == nil && !response.WasRead {
		err = decode(response.Body, result)
	}
	if err != nil && c.namesRoutes {
		return fmt.Errorf("%s %s: %w", request.Method, request.URI, err)
	}
	return err
}

func decode(body []byte, result any) error {
	switch result := result.(type) {
	case nil:
	case *[]byte:
		*result = body
	case func(io.Reader) error:
		return result(bytes.NewReader(body))
	default:
		if json.Unmarshal(body, result) != nil {
			return ErrMalformed
		}
	}
	return nil
}

// Each returns a result for Client.Call that passes the elements of a JSON array to visit, one at a time. It fails
// unless the body is exactly one complete array.
func Each[T any](visit func(T)) func(io.Reader) error {
	return func(body io.Reader) error {
		decoder := json.NewDecoder(body)
		if first, _ := decoder.Token(); first != json.Delim('[') { // After an error, first is nil.
			return ErrMalformed
		}
		for decoder.More() {
			var element T
			if decoder.Decode(&element) != nil {
				return ErrMalformed
			}
			visit(element)
		}
		last, _ := decoder.Token()
		if _, err := decoder.Token(); last != json.Delim(']') || !errors.Is(err, io.EOF) {
			return ErrMalformed
		}
		return nil
	}
}
