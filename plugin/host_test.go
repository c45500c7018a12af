package main

import (
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"strings"
	"sync"

	"orthanc-oauth/internal/domain/orthanc"
)

// fakeOrthanc imitates the observed behaviour of Orthanc with its DICOMweb plugin: servers are
// stored by name, passwords are not returned, and an unknown route is an error.
type fakeOrthanc struct {
	mu              sync.Mutex
	dicomWebMissing bool // the DICOMweb plugin is not loaded
	failPut         bool
	hang            chan struct{} // REST calls wait for it to be closed
	conf            string
	args            []string
	confErr         error
	envErr          error
	servers         map[string]dicomWebServer
	jobByID         map[string]string // the responses to GET /jobs/ID
	gets            int
	puts            int
	lines           []string
	gauges          map[string]float64
	env             map[string]string

	properties map[int]string
	inDatabase bool // every change of the servers stores their list

	noDatabase bool
}

func newFakeOrthanc() *fakeOrthanc {
	return &fakeOrthanc{
		conf:    nodeConfig("http://127.0.0.1:1", ""),
		servers: map[string]dicomWebServer{},
		gauges:  map[string]float64{},
		env:     map[string]string{},
		jobByID: map[string]string{},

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
		return nil, errUnknownResource
	case http.MethodDelete:
		return nil, o.Delete(uri)
	}
	return o.Get(uri)
}

func (o *fakeOrthanc) Get(uri string) ([]byte, error) {
	o.blockIfHanging()
	o.mu.Lock()
	defer o.mu.Unlock()
	o.gets++
	if o.dicomWebMissing || uri != "/dicom-web/servers?expand" {
		return nil, errUnknownResource
	}
	return json.Marshal(o.servers)
}

// Do describes an Orthanc without jobs. The tests of package resend cover the rest of these routes.
func (o *fakeOrthanc) Do(request orthanc.Request) (orthanc.Response, error) {
	o.blockIfHanging()
	switch request.URI {
	case "/system":
		return orthanc.Response{Body: []byte("{}")}, nil
	case "/jobs":
		return orthanc.Response{Body: []byte("[]")}, nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if job := o.jobByID[strings.TrimPrefix(request.URI, "/jobs/")]; job != "" {
		return orthanc.Response{Body: []byte(job)}, nil
	}
	return orthanc.Response{}, orthanc.ErrNotFound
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
		o.properties[serversProperty] = string(encodeJSON(o.servers))
	}
}

func (o *fakeOrthanc) Put(uri string, body []byte) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	name, ok := strings.CutPrefix(uri, "/dicom-web/servers/")
	if o.dicomWebMissing || o.failPut || !ok {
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
	if _, ok := o.servers[name]; o.dicomWebMissing || !ok {
		return errUnknownResource
	}
	delete(o.servers, name)
	o.storeServers()
	return nil
}

func (o *fakeOrthanc) blockIfHanging() {
	o.mu.Lock()
	hang := o.hang
	o.mu.Unlock()
	if hang != nil {
		<-hang
	}
}

// reloadServers replaces all servers, as the DICOMweb plugin does in its OrthancStarted handler.
func (o *fakeOrthanc) reloadServers(configured map[string]dicomWebServer) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.servers = maps.Clone(configured)
	if o.servers == nil {
		o.servers = map[string]dicomWebServer{}
	}
}

func (o *fakeOrthanc) update(f func(*fakeOrthanc)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	f(o)
}

func (o *fakeOrthanc) registeredServers() map[string]dicomWebServer {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.servers)
}

func (o *fakeOrthanc) callCounts() (gets, puts int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.gets, o.puts
}

func (o *fakeOrthanc) Log(level slog.Level, line string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lines = append(o.lines, level.String()+" "+line)
}

// logLinesWith returns the log lines that contain text.
func (o *fakeOrthanc) logLinesWith(text string) (found []string) {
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
