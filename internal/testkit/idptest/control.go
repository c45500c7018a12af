package idptest

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// maxControlBytes limits the size of a control request or response. It is ample for a list of
// maxRequests requests.
const maxControlBytes = 64 << 20

// World is one provider together with the archives that accept its tokens. Gate, Other, Target and
// Marks may be nil.
type World struct {
	IdP    *IdP
	Gate   *Gate
	Other  *Gate // the gate of a second archive that accepts the same tokens
	Target *Target
	Marks  *Marks
	// Endpoint is the provider's listener. It is needed only if a ControlRequest is to take it down
	// or expire its certificate.
	Endpoint *Endpoint
}

// Report holds all counts of a World.
type Report struct {
	IdP    Counts       `json:"idp"`
	Gate   GateCounts   `json:"gate"`
	Other  GateCounts   `json:"other"`
	Target TargetCounts `json:"target"`
}

// ControlRequest changes how a World behaves. Every field that is set is applied, in the order of
// the fields.
type ControlRequest struct {
	Behave       bool                `json:"behave,omitempty"` // see IdP.ClearScript
	Forget       bool                `json:"forget,omitempty"` // see IdP.ResetCounts
	Script       []Response          `json:"script,omitempty"`
	Always       *Response           `json:"always,omitempty"`
	Secrets      map[string][]string `json:"secrets,omitempty"`       // by client
	RefusedHosts *[]string           `json:"refused_hosts,omitempty"` // see IdP.RefuseHosts
	Revoke       []string            `json:"revoke,omitempty"`
	RevokeAll    bool                `json:"revoke_all,omitempty"`
	Single       *bool               `json:"single,omitempty"` // see IdP.SetSingleToken
	Gate         *GateScript         `json:"gate,omitempty"`
	Other        *GateScript         `json:"other,omitempty"`
	Expired      *bool               `json:"expired,omitempty"` // see Endpoint.Expire
	Down         *bool               `json:"down,omitempty"`    // whether the endpoint stops listening
}

// Do applies a control request. It fails only if the endpoint cannot listen again.
func (w World) Do(request ControlRequest) error {
	if request.Behave {
		w.IdP.ClearScript()
	}
	if request.Forget {
		w.IdP.ResetCounts()
	}
	w.IdP.Script(request.Script...)
	if request.Always != nil {
		w.IdP.Always(*request.Always)
	}
	for client, secrets := range request.Secrets {
		w.IdP.SetSecrets(client, secrets...)
	}
	if request.RefusedHosts != nil {
		w.IdP.RefuseHosts(*request.RefusedHosts...)
	}
	for _, token := range request.Revoke {
		w.IdP.Revoke(token)
	}
	if request.RevokeAll {
		w.IdP.RevokeAll()
	}
	if request.Single != nil {
		w.IdP.SetSingleToken(*request.Single)
	}
	if request.Gate != nil && w.Gate != nil {
		w.Gate.Script(*request.Gate)
	}
	if request.Other != nil && w.Other != nil {
		w.Other.Script(*request.Other)
	}
	return w.applyToEndpoint(request)
}

// applyToEndpoint applies the fields Expired and Down to the provider's endpoint.
func (w World) applyToEndpoint(request ControlRequest) error {
	if w.Endpoint == nil {
		return nil
	}
	if request.Expired != nil {
		if err := w.Endpoint.Expire(*request.Expired); err != nil {
			return err
		}
	}
	if request.Down == nil {
		return nil
	}
	if *request.Down {
		w.Endpoint.Down()
		return nil
	}
	return w.Endpoint.Up()
}

// Report returns the counts so far.
func (w World) Report() Report {
	r := Report{IdP: w.IdP.Counts()}
	if w.Gate != nil {
		r.Gate = w.Gate.Counts()
	}
	if w.Other != nil {
		r.Other = w.Other.Counts()
	}
	if w.Target != nil {
		r.Target = w.Target.Counts()
	}
	return r
}

// Control returns the handler for the control routes: GET /report, GET /requests, GET /tokens, GET
// /uses, GET /marks and POST /order. Serve it on a separate loopback port.
func (w World) Control() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /report", func(rw http.ResponseWriter, _ *http.Request) { writeJSON(rw, http.StatusOK, w.Report()) })
	mux.HandleFunc("GET /requests", func(rw http.ResponseWriter, _ *http.Request) { writeJSON(rw, http.StatusOK, w.IdP.Requests()) })
	mux.HandleFunc("GET /tokens", func(rw http.ResponseWriter, _ *http.Request) { writeJSON(rw, http.StatusOK, w.IdP.Tokens()) })
	mux.HandleFunc("GET /uses", func(rw http.ResponseWriter, _ *http.Request) { writeJSON(rw, http.StatusOK, w.tokenUses()) })
	mux.HandleFunc("GET /marks", func(rw http.ResponseWriter, _ *http.Request) { writeJSON(rw, http.StatusOK, w.markedRequests()) })
	mux.HandleFunc("POST /order", func(rw http.ResponseWriter, r *http.Request) {
		var request ControlRequest
		in := json.NewDecoder(http.MaxBytesReader(rw, r.Body, maxControlBytes))
		in.DisallowUnknownFields()
		if err := in.Decode(&request); err != nil {
			http.Error(rw, "decode order: "+err.Error(), http.StatusBadRequest)
			return
		}
		if err := w.Do(request); err != nil {
			http.Error(rw, err.Error(), http.StatusInternalServerError)
			return
		}
		writeJSON(rw, http.StatusOK, w.Report())
	})
	return mux
}

func (w World) tokenUses() []TokenUse {
	if w.Gate == nil {
		return nil
	}
	return w.Gate.Uses()
}

func (w World) markedRequests() []MarkedRequest {
	if w.Marks == nil {
		return nil
	}
	return w.Marks.All()
}

// Remote controls a World in another process.
type Remote struct {
	URL    string // base URL of the control routes, without a trailing slash
	Client *http.Client
}

// Do applies a control request and returns the counts after it.
func (r Remote) Do(ctx context.Context, request ControlRequest) (Report, error) {
	raw, err := json.Marshal(request)
	if err != nil {
		return Report{}, fmt.Errorf("encode order: %w", err)
	}
	var report Report
	err = callJSON(ctx, r.httpClient(), r.URL+"/order", "application/json", string(raw), &report)
	return report, err
}

// Report returns the counts so far.
func (r Remote) Report(ctx context.Context) (Report, error) {
	var report Report
	err := callJSON(ctx, r.httpClient(), r.URL+"/report", "", "", &report)
	return report, err
}

// Requests returns the token requests so far.
func (r Remote) Requests(ctx context.Context) ([]Request, error) {
	var out []Request
	err := callJSON(ctx, r.httpClient(), r.URL+"/requests", "", "", &out)
	return out, err
}

// Uses returns which clients have presented which tokens to the gate.
func (r Remote) Uses(ctx context.Context) ([]TokenUse, error) {
	var out []TokenUse
	err := callJSON(ctx, r.httpClient(), r.URL+"/uses", "", "", &out)
	return out, err
}

// Tokens returns every token issued so far.
func (r Remote) Tokens(ctx context.Context) ([]string, error) {
	var out []string
	err := callJSON(ctx, r.httpClient(), r.URL+"/tokens", "", "", &out)
	return out, err
}

func (r Remote) httpClient() *http.Client {
	if r.Client != nil {
		return r.Client
	}
	return http.DefaultClient
}

// callJSON posts body to url, or sends a GET if contentType is empty, and decodes the JSON
// response.
func callJSON(ctx context.Context, client *http.Client, url, contentType, body string, into any) error {
	method := http.MethodGet
	if contentType != "" {
		method = http.MethodPost
	}
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return fmt.Errorf("make request: %w", err)
	}
	if contentType != "" {
		req.Header.Set("Content-Type", contentType)
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(resp.Body, maxControlBytes))
	if err != nil {
		return fmt.Errorf("%s %s: %w", method, url, err)
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s: %.200s", method, url, resp.Status, raw)
	}
	if err := json.Unmarshal(raw, into); err != nil {
		return fmt.Errorf("%s %s: %w", method, url, err)
	}
	return nil
}
