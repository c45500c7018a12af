// Package reply writes the product's own HTTP responses, on the data path and on the admin routes.
// Data and documented errors share one JSON envelope. The package also holds the metrics that count
// requests.
package reply

import (
	"encoding/json"
	"io"
	"math"
	"net/http"
	"strconv"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/sanitize"
)

// Envelope is the body of every JSON response.
type Envelope struct {
	PluginVersion string `json:"plugin_version"`
	APIVersion    string `json:"api_version"`
	Timestamp     string `json:"timestamp"` // RFC 3339, UTC
	Data          any    `json:"data"`
}

// apiVersion is the version that clients of the Python plugin expect.
const apiVersion = "2.0"

// ErrorBody is the Data of an error response.
type ErrorBody struct {
	Error           string         `json:"error"` // the summary of the error code
	ErrorCode       string         `json:"error_code"`
	Kind            problem.Kind   `json:"kind,omitempty"`
	Category        string         `json:"category"`
	Severity        string         `json:"severity"`
	Message         string         `json:"message"` // the description of this particular failure
	Details         map[string]any `json:"details"`
	Troubleshooting []string       `json:"troubleshooting"`
	Mentions        []hint.Command `json:"mentions,omitempty"` // the commands in Troubleshooting
}

// JSON sends data in an Envelope.
func JSON(w http.ResponseWriter, version string, status int, data any) {
	text, err := json.Marshal(Envelope{
		PluginVersion: version,
		APIVersion:    apiVersion,
		Timestamp:     time.Now().UTC().Format(time.RFC3339Nano),
		Data:          data,
	})
	if err != nil {
		http.Error(w, "internal error: cannot encode the response; please report this bug", http.StatusInternalServerError)
		return
	}
	body := sanitize.Lines(string(text)) // The response may be printed to a terminal.
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Content-Length", strconv.Itoa(len(body)+1))
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	io.WriteString(w, body+"\n") //nolint:errcheck // an error means that the caller is gone
}

// Fail sends the error response for a problem. Server may be empty.
func Fail(w http.ResponseWriter, version, server string, p *problem.Problem) {
	info := p.CodeInfo()
	details := map[string]any{"http_status": info.Status}
	if p.Side == problem.SideCaller {
		details["http_status"] = p.StatusCode()
	}
	if p.RemoteStatus != 0 {
		details["remote_status"] = p.RemoteStatus
	}
	if !p.RemoteError.IsZero() {
		details["words"] = p.RemoteError
	}
	if p.Err != nil {
		details["cause"] = p.Err.Error()
	}
	for name, text := range map[string]string{"server": server, "request_id": p.RequestID, "redirect_target": p.RedirectTarget} {
		if text != "" {
			details[name] = text
		}
	}
	if p.RetryAfter > 0 {
		seconds := int64(math.Ceil(p.RetryAfter.Seconds()))
		details["retry_after_seconds"] = seconds
		w.Header().Set("Retry-After", strconv.FormatInt(seconds, 10))
	}
	JSON(w, version, p.StatusCode(), ErrorBody{
		Error: info.Summary, ErrorCode: p.Code, Kind: p.Kind, Category: info.Category, Severity: info.Severity,
		Message: p.CallerMessage(), Details: details, Troubleshooting: p.CallerAdvice(), Mentions: p.Commands(),
	})
}
