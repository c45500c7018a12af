package main

import (
	"encoding/json"
	"errors"
	"log/slog"

	"orthanc-oauth/internal/domain/orthanc"
)

// errDetached is returned by calls into Orthanc after Finalize, when the plugin context pointer is
// no longer valid.
var errDetached = errors.New("orthanc is stopping and has unloaded the plugin")

// restAPI is Orthanc's REST API, including the routes of its plugins. Calls block and cannot be
// cancelled. They run inside Orthanc, without HTTP or authentication.
type restAPI interface {
	Call(method, uri string, body []byte) (response []byte, err error)
}

// logSink receives formatted log lines.
type logSink interface {
	Log(level slog.Level, line string)
}

// processEnv is the C library's environment, which libcurl reads. Go keeps a separate copy, made
// when the library was loaded.
type processEnv interface {
	Getenv(name string) string
	Setenv(name, value string) error
}

// orthancHost is the Orthanc that has loaded this plugin.
type orthancHost interface {
	restAPI
	logSink
	processEnv
	orthanc.API
	Configuration() ([]byte, error)
	Arguments() []string // Orthanc's command line, without the program name
	SetGauge(name string, value float64)
}

// callJSON calls Orthanc's REST API with a JSON body and decodes the JSON response. Both request
// and response may be nil.
func callJSON(r restAPI, method, uri string, request, response any) error {
	var body []byte
	if request != nil {
		body = encodeJSON(request)
	}
	body, err := r.Call(method, uri, body)
	if err != nil || response == nil {
		return err
	}
	return json.Unmarshal(body, response)
}

func encodeJSON(value any) []byte {
	text, _ := json.Marshal(value) //nolint:errchkjson // Strings, numbers and times always encode.
	return text
}
