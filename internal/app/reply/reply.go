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
func Fail(w http.ResponseWriter, version, server string, t *problem.Trouble) {
	k := t.Kind()
	details := map[string]any{"http_status": k.Status}
	if t.Half == problem.Caller {
		details["http_status"] = t.StatusCode()
	}
	if t.Remote != 0 {
		details["remote_status"] = t.Remote
	}
	if !t.Words.IsZero() {
		details["words"] = t.Words
	}
	if t.Err != nil {
		details["cause"] = t.Err.Error()
	}
	for name, text := range map[string]string{"server": server, "request_id": t.Request, "redirect_target": t.Target} {
		if text != "" {
			details[name] = text
		}
	}
	if t.RetryAfter > 0 {
		seconds := int64(math.Ceil(t.RetryAfter.Seconds()))
		details["retry_after_seconds"] = seconds
		w.Header().Set("Retry-After", strconv.FormatInt(seconds, 10))
	}
	JSON(w, version, t.StatusCode(), ErrorBody{
		Error: k.Summary, ErrorCode: t.Code, Category: k.Category, Severity: k.Severity,
		Message: t.Told(), Details: details, Troubleshooting: t.CallersAdvice(),
	})
}
