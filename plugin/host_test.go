package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
)

// fakeOrthanc behaves like Orthanc with its DICOMweb plugin, as measured: servers
// are kept by name, passwords read back as null, an unknown route is an error.
type fakeOrthanc struct {
	mu      sync.Mutex
	absent  bool // the DICOMweb plugin is not loaded
	failPut bool
	hang    chan struct{} // REST calls wait for it to be closed
	conf    string
	args    []string
	confErr error
	envErr  error
	servers map[string]dicomWebServer
	jobs    string            // what it answers about them
	job     map[string]string // about each
	sent    []string          // what it was told to send, as it was told
	kept    string            // the property
	deleted string            // a resource that it has no more
	sending func(id string)   // what happens before it answers that a job has begun
	gets    int
	puts    int
	lines   []string
	gauges  map[string]float64
	env     map[string]string

	properties map[int]string
	inDatabase bool // every change of the servers stores their list

	version    string // of the DICOMweb plugin
	removed    string // a server that a reload has taken away
	noDatabase bool
	writes     int // of the property
}

func newFakeOrthanc() *fakeOrthanc {
	return &fakeOrthanc{
		conf:    realConf("http://127.0.0.1:1", ""),
		servers: map[string]dicomWebServer{},
		gauges:  map[string]float64{},
		env:     map[string]string{},
		job:     map[string]string{},

		properties: map[int]string{},
	}
}

var (
	errUnknownResource = errors.New("orthanc error 17: Unknown resource")
	errNoDatabase      = errors.New("orthanc error 38: Database is not available")
)

func (o *fakeOrthanc) Call(method, uri string, body []byte) ([]byte, error) {
	switch method {
	case http.MethodPut:
		return nil, o.Put(uri, body)
	case http.MethodPost:
		return o.Post(uri, body)
	case http.MethodDelete:
		return nil, o.Delete(uri)
	}
	return o.Get(uri)
}

func (o *fakeOrthanc) Get(uri string) ([]byte, error) {
	o.wait()
	o.mu.Lock()
	defer o.mu.Unlock()
	if uri == "/jobs?expand" || uri == "/jobs" {
		return []byte(o.jobs), nil
	}
	if id, ok := strings.CutPrefix(uri, "/jobs/"); ok {
		if o.job[id] == "" {
			return nil, errUnknownResource
		}
		return []byte(o.job[id]), nil
	}
	if strings.HasSuffix(uri, "/statistics") {
		return []byte(`{"CountInstances": 1}`), nil
	}
	if uri == "/plugins/dicom-web" {
		return json.Marshal(map[string]string{"Version": o.version})
	}
	o.gets++
	if o.absent || uri != "/dicom-web/servers?expand" {
		return nil, errUnknownResource
	}
	return json.Marshal(o.servers)
}

// unsendable is a resource that Orthanc has and begins no job for.
const unsendable = "unsendable"

// Post begins jobs as the DICOMweb plugin does, and knows every resource but one.
func (o *fakeOrthanc) Post(uri string, body []byte) ([]byte, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	var asked struct{ Resources []string }
	if err := json.Unmarshal(body, &asked); err != nil {
		return nil, err
	}
	if uri == "/tools/bulk-content" {
		there := []map[string]string{}
		for _, id := range asked.Resources {
			if id != o.deleted {
				there = append(there, map[string]string{"ID": id})
			}
		}
		return json.Marshal(there)
	}
	if o.absent || slices.Contains(asked.Resources, unsendable) {
		return nil, errUnknownResource
	}
	o.sent = append(o.sent, uri+" "+strings.Join(asked.Resources, ","))
	id := fmt.Sprint("again-", len(o.sent))
	if o.sending != nil {
		o.mu.Unlock()
		o.sending(id)
		o.mu.Lock()
	}
	return json.Marshal(map[string]string{"ID": id})
}

func (o *fakeOrthanc) Property() (string, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.noDatabase {
		return "", errNoDatabase
	}
	return o.kept, nil
}

func (o *fakeOrthanc) SetProperty(text string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.noDatabase {
		return errNoDatabase
	}
	o.kept = text
	o.writes++
	return nil
}

func (o *fakeOrthanc) GlobalProperty(id int) (string, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.noDatabase {
		return "", errNoDatabase
	}
	return o.properties[id], nil
}

func (o *fakeOrthanc) SetGlobalProperty(id int, text string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.noDatabase {
		return errNoDatabase
	}
	o.properties[id] = text
	return nil
}

// storeServers is called with mu held.
func (o *fakeOrthanc) storeServers() {
	if o.inDatabase {
		o.properties[serversProperty] = string(encode(o.servers))
	}
}

func (o *fakeOrthanc) Put(uri string, body []byte) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	name, ok := strings.CutPrefix(uri, "/dicom-web/servers/")
	if o.absent || o.failPut || !ok {
		return errUnknownResource
	}
	var s dicomWebServer
	if err := json.Unmarshal(body, &s); err != nil {
		return err
	}
	s.Password = ""
	o.puts++
	o.servers[name] = s
	o.storeServers()
	return nil
}

func (o *fakeOrthanc) Delete(uri string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	name := strings.TrimPrefix(uri, "/dicom-web/servers/")
	if _, ok := o.servers[name]; o.absent || !ok {
		return errUnknownResource
	}
	delete(o.servers, name)
	o.storeServers()
	return nil
}

func (o *fakeOrthanc) wait() {
	o.mu.Lock()
	hang := o.hang
	o.mu.Unlock()
	if hang != nil {
		<-hang
	}
}

// reload is what the DICOMweb plugin does in its own OrthancStarted handler.
func (o *fakeOrthanc) reload(configured map[string]dicomWebServer) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.servers = maps.Clone(configured)
	if o.servers == nil {
		o.servers = map[string]dicomWebServer{}
	}
}

func (o *fakeOrthanc) set(f func(*fakeOrthanc)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	f(o)
}

func (o *fakeOrthanc) registered() map[string]dicomWebServer {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.servers)
}

func (o *fakeOrthanc) counts() (gets, puts int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.gets, o.puts
}

func (o *fakeOrthanc) Log(level slog.Level, line string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lines = append(o.lines, level.String()+" "+line)
}

// logged returns the lines that hold text.
func (o *fakeOrthanc) logged(text string) (found []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, l := range o.lines {
		if strings.Contains(l, text) {
			found = append(found, l)
		}
	}
	return found
}

func (o *fakeOrthanc) Getenv(name string) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.env[name]
}

func (o *fakeOrthanc) Setenv(name, value string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.envErr != nil {
		return o.envErr
	}
	o.env[name] = value
	return nil
}

func (o *fakeOrthanc) Configuration() ([]byte, error) { return []byte(o.conf), o.confErr }

func (o *fakeOrthanc) SetGauge(name string, value float64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.gauges[name] = value
}

func (o *fakeOrthanc) Arguments() []string { return o.args }
