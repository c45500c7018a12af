// Package reply is what this product says over HTTP in its own name, on the data path
// as on the admin routes: data or a documented error in one envelope of JSON, and the
// metrics that count both.
package reply

import (
	"encoding/json"
	"io"
	"math"
	"net/http"
	"strconv"
	"time"

	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/util/sanitize"
)

// Envelope is the body of every JSON answer.
type Envelope struct {
	PluginVersion string `json:"plugin_version"`
	APIVersion    string `json:"api_version"`
	Timestamp     string `json:"timestamp"` // RFC 3339, UTC
	Data          any    `json:"data"`
}

// apiVersion is what the predecessor's clients look for.
const apiVersion = "2.0"

// ErrorBody is the data of an error's envelope.
type ErrorBody struct {
	Error           string         `json:"error"` // the code in words
	ErrorCode       string         `json:"error_code"`
	Category        string         `json:"category"`
	Severity        string         `json:"severity"`
	Message         string         `json:"message"` // what happened here
	Details         map[string]any `json:"details"`
	Troubleshooting []string       `json:"troubleshooting"`
}

// JSON answers with data in an envelope.
func JSON(w http.ResponseWriter, version string, status int, data any) {
	text, err := json.Marshal(Envelope{
		PluginVersion: version,
		APIVersion:    apiVersion,
		Timestamp:     time.Now().UTC().Format(time.RFC3339Nano),
		Data:          data,
	})
	if err != nil {
		http.Error(w, "encode answer", http.StatusInternalServerError)
		return
	}
	body := sanitize.Lines(string(text)) // for who reads it at a terminal
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Content-Length", strconv.Itoa(len(body)+1))
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	io.WriteString(w, body+"\n") //nolint:errcheck // an error means that the caller is gone
}

// Fail answers with what is wrong. Server may be empty.
func Fail(w http.ResponseWriter, version, server string, p *problem.Trouble) {
	info := p.Kind()
	details := map[string]any{"http_status": info.Status}
	if p.Half == problem.Caller {
		details["http_status"] = p.StatusCode()
	}
	if p.Remote != 0 {
		details["remote_status"] = p.Remote
	}
	if !p.Words.IsZero() {
		details["words"] = p.Words
	}
	if p.Err != nil {
		details["cause"] = p.Err.Error()
	}
	for name, text := range map[string]string{"server": server, "request_id": p.Request, "redirect_target": p.Target} {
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
		Error: info.Summary, ErrorCode: p.Code, Category: info.Category, Severity: info.Severity,
		Message: p.Told(), Details: details, Troubleshooting: p.CallersAdvice(),
	})
}
