package main

import (
	"encoding/json"
	"errors"
	"log/slog"
)

// errDetached is what a call to Orthanc returns when there is no Orthanc to call:
// after Finalize the context pointer is dead.
var errDetached = errors.New("orthanc has unloaded the plugin")

// rest is Orthanc's own REST interface as its plugins left it. The calls block,
// take no context and run on Orthanc's side, without HTTP and without a user.
type rest interface {
	Call(method, uri string, body []byte) (answer []byte, err error)
}

// logSink takes one finished line.
type logSink interface {
	Log(level slog.Level, line string)
}

// environment is that of the C library, which libcurl reads. Go keeps a copy of
// its own, made when the library was loaded.
type environment interface {
	Getenv(name string) string
	Setenv(name, value string) error
}

// properties are the texts that plugins keep in Orthanc's database, by number.
type properties interface {
	GlobalProperty(id int) (string, error) // "" if it has never been set
	SetGlobalProperty(id int, text string) error
}

// host is the Orthanc that has loaded this plugin.
type host interface {
	rest
	logSink
	environment
	properties
	Configuration() ([]byte, error)
	Arguments() []string // Orthanc's command line after its own name
	SetGauge(name string, value float64)
	Property() (string, error) // this plugin's text in Orthanc's database, "" before there is one
	SetProperty(text string) error
}

// call calls Orthanc in JSON. Question and answer may be nil.
func call(r rest, method, uri string, question, answer any) error {
	var body []byte
	if question != nil {
		body = encode(question)
	}
	body, err := r.Call(method, uri, body)
	if err != nil || answer == nil {
		return err
	}
	return json.Unmarshal(body, answer)
}

func encode(value any) []byte {
	text, _ := json.Marshal(value) //nolint:errchkjson // of texts, numbers and times
	return text
}
