package proxy

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"time"
)

const (
	// readRestTimeout bounds how long the response to a failed upload is held back. Orthanc copies the description of
	// a job after each jobCopyInterval, and can crash if a DICOMweb plugin before 1.23 is rewriting it just then. A job
	// that fails before the first copy runs no such risk.
	readRestTimeout = 300 * time.Millisecond
	jobCopyInterval = 500 * time.Millisecond
	// minReadRestTime is enough for what Orthanc has already written to the connection.
	minReadRestTime = 30 * time.Millisecond
	// maxHeldResponse bounds the archive's response that is kept meanwhile. It is enough for about 30,000 images.
	maxHeldResponse = 8 << 20
)

// readRest lets the scanner see more of a failed upload, if its policy asks for that. It must be called before
// the caller gets a response, because Orthanc then stops sending. Resp is nil if the archive has not responded.
//
// A read deadline would break the caller's connection, and with it the response. The reading therefore goes on
// in a goroutine, which drainUpload ends.
func (p *Proxy) readRest(w http.ResponseWriter, r *http.Request, t *transfer, resp *http.Response) {
	if t.job == nil || !t.job.ReadRest || t.upload == nil || t.job.scanner.IsComplete() {
		return
	}
	timeout := time.NewTimer(readRestTime(time.Since(t.job.beganAt)))
	defer timeout.Stop()
	if resp != nil { // Abandoning the upload closes the archive's connection.
		body, _ := io.ReadAll(io.LimitReader(resp.Body, maxHeldResponse)) // The next read returns the error again.
		resp.Body = struct {
			io.Reader
			io.Closer
		}{io.MultiReader(bytes.NewReader(body), resp.Body), resp.Body}
	}
	t.stopWatchingCancel()
	// A timeout of the archive has set a deadline that has passed.
	if t.upload.close() || http.NewResponseController(w).SetReadDeadline(time.Now().Add(readRestTimeout+drainTimeout)) != nil {
		return
	}
	ended := make(chan struct{})
	isStarted := p.requests.Go("rest of an upload", func(context.Context) {
		defer close(ended)
		t.upload.discardSource(r.Body)
	})
	if !isStarted {
		return
	}
	t.job.restRead = ended
	select {
	case <-ended:
	case <-timeout.C:
	}
}

// readRestTime returns how long an upload of this age may be read. If its job can still end before the first copy, the
// time that has passed counts too.
func readRestTime(age time.Duration) time.Duration {
	if age >= jobCopyInterval {
		return readRestTimeout
	}
	return max(minReadRestTime, readRestTimeout-age)
}
