package proctest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
)

// Client makes JSON requests to one server.
type Client struct {
	Base           string // URL without a trailing slash
	User, Password string
	Token          string // bearer token, instead of User and Password
	HTTP           *http.Client
}

// newClient returns a Client for a loopback port. It uses the fleet's HTTP client.
func (f *Fleet) newClient(port int) Client {
	return Client{Base: fmt.Sprintf("http://127.0.0.1:%d", port), HTTP: f.http}
}

// StatusError is a response with a status other than 2xx.
type StatusError struct {
	Method, Path string
	Status       int
	Body         string // at most maxErrorBodyBytes
}

// Error implements error.
func (e *StatusError) Error() string {
	return fmt.Sprintf("%s %s: %d %s: %s", e.Method, e.Path, e.Status, http.StatusText(e.Status), strings.TrimSpace(e.Body))
}

// These constants limit how much of a response is read, and how much of it an error shows.
const (
	maxResponseBytes  = 64 << 20
	maxErrorBodyBytes = 1 << 10
)

// Do sends a request and returns the response body. A status other than 2xx is a *StatusError.
func (c Client) Do(ctx context.Context, method, path, contentType string, body io.Reader) ([]byte, error) {
	resp, err := c.sendRequest(ctx, method, path, contentType, body)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", method, path, err)
	}
	return raw, nil
}

// Open sends a GET request and returns a successful response, whose body the caller must close.
func (c Client) Open(ctx context.Context, path string) (*http.Response, error) {
	return c.sendRequest(ctx, http.MethodGet, path, "", nil)
}

func (c Client) sendRequest(ctx context.Context, method, path, contentType string, body io.Reader) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.Base+path, body)
	if err != nil {
		return nil, fmt.Errorf("make request: %w", err)
	}
	if contentType != "" {
		req.Header.Set("Content-Type", contentType)
	}
	switch {
	case c.Token != "":
		req.Header.Set("Authorization", "Bearer "+c.Token)
	case c.User != "":
		req.SetBasicAuth(c.User, c.Password)
	}
	resp, err := c.HTTP.Do(req)
	if err != nil {
		return nil, withoutURL(method, path, err)
	}
	if resp.StatusCode/100 == 2 {
		return resp, nil
	}
	defer resp.Body.Close()
	raw, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBodyBytes)) // A partial body is still useful.
	return nil, &StatusError{Method: method, Path: path, Status: resp.StatusCode, Body: string(raw)}
}

// withoutURL replaces the URL that net/http adds to its errors by the method and the path. The URL
// has a random port, which does not help a reader to identify the server.
func withoutURL(method, path string, err error) error {
	if u, ok := errors.AsType[*url.Error](err); ok {
		err = u.Err
	}
	return fmt.Errorf("%s %s: %w", method, path, err)
}

// Get sends a GET request and decodes the JSON response.
func (c Client) Get(ctx context.Context, path string, into any) error {
	raw, err := c.Do(ctx, http.MethodGet, path, "", nil)
	if err != nil {
		return err
	}
	return Decode(path, raw, into)
}

// Post sends body as JSON and decodes the response, unless into is nil.
func (c Client) Post(ctx context.Context, path string, body, into any) error {
	raw, err := json.Marshal(body)
	if err != nil {
		return fmt.Errorf("encode body of %s: %w", path, err)
	}
	raw, err = c.Do(ctx, http.MethodPost, path, "application/json", strings.NewReader(string(raw)))
	if err != nil || into == nil {
		return err
	}
	return Decode(path, raw, into)
}

// Decode decodes a JSON response. The path is used only in the error.
func Decode(path string, raw []byte, into any) error {
	if err := json.Unmarshal(raw, into); err != nil {
		return fmt.Errorf("answer of %s: %w", path, err)
	}
	return nil
}
