package proxy

import (
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/testkit/idptest"
)

// boundaryOfOrthanc is a boundary that DICOMweb 1.20 has made.
const boundaryOfOrthanc = "0f3a1c5e-7b9d-4e21-8c43-65a7b9d1f3e5-2c4e6a80-1b3d-4f57-9a1c-3e5f70921"

// newSlowJobUpload returns an upload of large images with a pause before each. It stops sending when ended is closed.
func (p *proxyFixture) newSlowJobUpload(images int, pause time.Duration, ended <-chan struct{}) *http.Request {
	body, w := io.Pipe()
	go func() {
		defer w.Close()
		for i := range images {
			select {
			case <-ended:
				return
			case <-time.After(pause):
			}
			file := idptest.Instance{Study: "1.2", SOP: fmt.Sprint("1.2.", i)}.Encode(20_000)
			fmt.Fprintf(w, "--%s\r\nContent-Type: application/dicom\r\nContent-Length: %d\r\n\r\n%s\r\n", boundaryOfOrthanc, len(file), file)
		}
		fmt.Fprintf(w, "--%s--", boundaryOfOrthanc)
	}()
	request := p.newRequest(http.MethodPost, "/pacs/studies", body)
	request.Header.Set("Content-Type", `multipart/related; type="application/dicom"; boundary=`+boundaryOfOrthanc)
	return request
}

func TestReadRest_HoldsTheResponseBackForAtMost300ms(t *testing.T) {
	const pause = 40 * time.Millisecond
	for name, c := range map[string]struct {
		readsRest  bool
		images     int
		took       time.Duration
		isComplete bool
	}{
		"a small upload":      {true, 5, 5 * pause, true},
		"a large upload":      {true, 100, 300 * time.Millisecond, false},
		"a job that is known": {false, 100, pause, false},
	} {
		t.Run(name, func(t *testing.T) {
			observer := newRecordingObserver(upload.Policy{ReadRest: c.readsRest})
			inVirtualTime(t, respondWith(http.StatusOK), time.Minute, func(t *testing.T, r *proxyFixture) {
				r.archive.Close()
				observer.uploads = make(chan upload.Request, 1)
				observer.results = make(chan upload.Result, 1)
				ended := make(chan struct{})
				beganAt := time.Now()
				resp, _ := r.do(r.newSlowJobUpload(c.images, pause, ended))
				took := time.Since(beganAt)
				close(ended)
				result := <-observer.results
				if resp.StatusCode != http.StatusBadGateway || took.Round(10*time.Millisecond) != c.took {
					t.Errorf("got %d after %v", resp.StatusCode, took)
				}
				if result.IsComplete != c.isComplete || result.IsInterrupted || len(result.Images) != int(c.took/pause) {
					t.Errorf("got %d images in %+v", len(result.Images), result)
				}
			}, observer.install)
		})
	}
}

func TestReadRestTime_LetsAYoungJobEndBeforeOrthancCopiesIt(t *testing.T) {
	for age, want := range map[time.Duration]time.Duration{0: 300, 200: 100, 400: 30, 60_000: 300} {
		wantEqual(t, fmt.Sprint(age), readRestTime(age*time.Millisecond), want*time.Millisecond)
	}
}

func TestReadRest_KeepsTheArchivesResponse(t *testing.T) {
	observer := newRecordingObserver(upload.Policy{ReadRest: true})
	r := newFixture(t, func(w http.ResponseWriter, _ *http.Request) {
		http.NewResponseController(w).EnableFullDuplex()
		w.Header().Set("Connection", "close")
		http.Error(w, "full", http.StatusInsufficientStorage)
	}, observer.install)
	ended := make(chan struct{})
	beganAt := time.Now()
	resp, body := r.do(r.newSlowJobUpload(1e9, 10*time.Millisecond, ended))
	took := time.Since(beganAt)
	close(ended)
	if resp.StatusCode != http.StatusInsufficientStorage || body != "full\n" || took < minReadRestTime {
		t.Errorf("got %d %q after %v", resp.StatusCode, body, took)
	}
	if result := <-observer.results; result.IsComplete || result.IsInterrupted {
		t.Errorf("got %+v", result)
	}
}

func TestJobUpload_ASidecarObservesOnlyOrthanc(t *testing.T) {
	observer := newRecordingObserver(upload.Policy{})
	r := newFixture(t, readAndRespond(http.StatusInternalServerError, ""), observer.install, func(c *Config, _ *TransportConfig) { c.Realm = "sidecar" })
	r.do(r.newJobUpload())
	r.get("/pacs/studies")
	wantEqual(t, "observed requests of other clients", len(observer.uploads), 0)

	request := r.newSlowJobUpload(1, 0, nil)
	request.Header.Set("X-Forwarded-For", "192.0.2.1") // The archive never sees it, so it selects no tenant.
	r.do(request)
	if got := <-observer.uploads; got.Headers != "" || got.Host != request.URL.Host {
		t.Errorf("got %+v", got)
	}
}
