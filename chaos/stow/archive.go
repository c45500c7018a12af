// Package stow is the STOW-RS archive of the long suites. It misbehaves on command, and keeps its own
// record of what it receives. Its responses follow DICOM PS3.18, 10.5.3. A Line makes the way to it slow.
package stow

import (
	"encoding/json"
	"net/http"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/idptest"
)

// gatewayTimeout is the time until a slow 504. The plugin calls a failure slow after 10 s.
const gatewayTimeout = 11 * time.Second

// Archive is a STOW-RS server that accepts the tokens of one identity provider. It keeps only UIDs.
type Archive struct {
	*idptest.Server
	Name string

	mu                sync.Mutex
	mode              Mode
	reportsDuplicates bool
	timePerImage      time.Duration
	timeoutsLeft      int
	storesNext        bool          // It alternates, for the modes that store every second image.
	unstalled         chan struct{} // Uploads wait until it is closed.

	uploadSizes  []int                // Each upload had this many images.
	lastUploadAt map[string]time.Time // by SOP Instance UID, whether it was stored or not
	copies       map[string]int       // by SOP Instance UID
	lastStoredAt time.Time
}

// Listen starts a healthy archive, which the caller must close.
func Listen(name string, provider *idptest.IdP, options idptest.ServerOptions) (*Archive, error) {
	a := &Archive{Name: name, mode: Healthy, unstalled: make(chan struct{}), lastUploadAt: map[string]time.Time{}, copies: map[string]int{}}
	close(a.unstalled)
	var err error
	a.Server, err = idptest.Listen(idptest.NewGate(idptest.GateConfig{State: provider.State, Handler: a}), options)
	return a, err
}

// ServiceURL returns the value for a server's Url.
func (a *Archive) ServiceURL() string { return a.URL + "/dicom-web" }

// SetMode changes how the archive treats uploads, including those that are running.
func (a *Archive) SetMode(t *testing.T, mode Mode) {
	t.Helper()
	a.mu.Lock()
	a.mode = mode
	a.mu.Unlock()
	if mode == Down {
		a.Down()
	} else if err := a.Up(); err != nil {
		t.Fatal(err)
	}
}

// ReportDuplicates makes the archive refuse the images that it already has, as Azure does.
func (a *Archive) ReportDuplicates() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.reportsDuplicates = true
}

// SetTimePerImage makes the archive work on each image before it responds, even if the client has left.
func (a *Archive) SetTimePerImage(d time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.timePerImage = d
}

// TimeOutUploads makes the next uploads end with a slow 504. The archive neither reads nor records them.
func (a *Archive) TimeOutUploads(count int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.timeoutsLeft = count
}

// Stall holds back the responses to uploads until release is called.
func (a *Archive) Stall() (release func()) {
	unstalled := make(chan struct{})
	a.mu.Lock()
	defer a.mu.Unlock()
	a.unstalled = unstalled
	return func() { close(unstalled) }
}

// ServeHTTP implements http.Handler. Queries find nothing.
func (a *Archive) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	if a.timeOut(w) {
		return
	}
	beganAt := time.Now()
	images, err := readUpload(r)
	a.mu.Lock()
	for _, image := range images {
		a.lastUploadAt[image.SOP] = beganAt
	}
	a.uploadSizes = append(a.uploadSizes, len(images))
	unstalled := a.unstalled
	workTime := time.Duration(len(images)) * a.timePerImage
	a.mu.Unlock()
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	select {
	case <-unstalled:
	case <-r.Context().Done():
		return
	}
	time.Sleep(workTime)
	status, body := a.store(images)
	if status == noResponse {
		panic(http.ErrAbortHandler)
	}
	w.Header().Set("Content-Type", "application/dicom+json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // The client may have been killed.
}

// timeOut responds as a gateway whose archive is away, if TimeOutUploads has asked for that.
func (a *Archive) timeOut(w http.ResponseWriter) (hasResponded bool) {
	a.mu.Lock()
	if a.timeoutsLeft == 0 {
		a.mu.Unlock()
		return false
	}
	a.timeoutsLeft--
	a.mu.Unlock()
	time.Sleep(gatewayTimeout)
	w.WriteHeader(http.StatusGatewayTimeout)
	return true
}
