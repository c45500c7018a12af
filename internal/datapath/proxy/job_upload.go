package proxy

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"mime"
	"net/http"
	"regexp"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/requestid"
)

// UploadObserver learns what becomes of the uploads of Orthanc's jobs. See resend.Engine and proxylist.List.
type UploadObserver interface {
	BeginUpload(upload.Request) (policy upload.Policy, finish func(upload.Result))
	NoteOwnHeaders(server, url string)
}

// shortBusyWait replaces maxBusyWait for an upload that will be resent after a failure. Its job
// then frees one of Orthanc's few workers sooner.
const shortBusyWait = 5 * time.Second

// maxReadAhead bounds the memory for the beginning of an upload, which is searched for the first image. The lists
// of referenced images that can precede its identifiers take about 100 bytes per image.
const maxReadAhead = 4 << 20

var errJobCancelled = errors.New("the job was cancelled")

// jobUpload is the part of a transfer that is reported to the UploadObserver.
type jobUpload struct {
	upload.Policy
	finish func(upload.Result)
	abort  context.CancelCauseFunc

	beganAt  time.Time
	restRead chan struct{} // It is nil unless readRest has started to read, and closed when that has ended.

	activity      activityClock
	scanner       *dicomweb.ImageScanner
	named         map[string]upload.Outcome // The response names these images, by their UIDs.
	duplicates    map[string]bool           // The archive has reported these UIDs as already present.
	tokenRejected bool                      // The token was rejected too late for a replay.
}

// activityClock remembers when it was last written to.
type activityClock struct{ unixNano atomic.Int64 }

// Write implements io.Writer.
func (c *activityClock) Write(p []byte) (int, error) {
	c.unixNano.Store(time.Now().UnixNano())
	return len(p), nil
}

func (c *activityClock) lastAt() time.Time { return time.Unix(0, c.unixNano.Load()) }

// orthancBoundary matches the multipart boundary of Orthanc's DICOMweb plugin, which is made of two UUIDs. Nothing else
// tells a sidecar which of its clients is a job of Orthanc.
var orthancBoundary = regexp.MustCompile(`boundary=[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}-[0-9a-f]{8}-`)

// isJobUpload reports whether a request is the upload of one of Orthanc's STOW jobs.
func (p *Proxy) isJobUpload(r *http.Request) bool {
	if p.cfg.Uploads == nil || r.Method != http.MethodPost || r.ContentLength == 0 {
		return false
	}
	if isSidecar := p.cfg.Realm != ""; isSidecar {
		return orthancBoundary.MatchString(r.Header.Get("Content-Type"))
	}
	return p.cfg.isFromOrthancClient(r)
}

// beginJobUpload announces an upload to the observer. It returns a problem if the upload must not be sent.
func (p *Proxy) beginJobUpload(r *http.Request, t *transfer, abort context.CancelCauseFunc) *problem.Problem {
	if t.operation != dicomweb.OpStore || !p.isJobUpload(r) {
		return nil
	}
	contentType := r.Header.Get("Content-Type")
	_, params, _ := mime.ParseMediaType(contentType) // Orthanc always writes a boundary.
	t.job = &jobUpload{abort: abort, beganAt: time.Now(), scanner: dicomweb.NewImageScanner(contentType), named: map[string]upload.Outcome{}, duplicates: map[string]bool{}}
	t.job.Policy, t.job.finish = p.cfg.Uploads.BeginUpload(upload.Request{
		Server: t.server, URL: t.base.String(), RequestID: t.id.String(), Host: r.Host, Boundary: params["boundary"],
		First: t.job.scanBody(r), Headers: digestOwnHeaders(p.cfg.forwardedHeader(r)), Batch: r.Header.Get(upload.BatchHeader),
		ActiveAt: t.job.activity.lastAt, OnListed: func(listing upload.Listing) { t.up.tracker.SetListing(t.id.String(), listing) },
	})
	if t.job.Withheld {
		return invalidRequestProblem(http.StatusConflict, "images of this job were dropped, cancelled or settled while it was queued, or the server's rules no longer allow them", "nothing was sent, and any images that are still wanted get a new job; do not resubmit this one")
	}
	if t.job.WrongArchive {
		return invalidRequestProblem(http.StatusConflict, "the server's Url has changed since this resend was queued", "").
			WithRemedy(hint.Do("nothing was sent; run {command} to see the study and the commands that resend or drop it", hint.Command{"unsent"}))
	}
	return nil
}

// scanBody makes the scanner see the body of a request. It reads ahead until the first image is
// known, because an upload can fail before any of it is sent.
func (j *jobUpload) scanBody(r *http.Request) dicomweb.Image {
	const step = 8 << 10
	var head bytes.Buffer
	scanned := io.TeeReader(r.Body, io.MultiWriter(&j.activity, j.scanner))
	r.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(&head, scanned), r.Body}
	for {
		_, err := io.CopyN(&head, scanned, step) // The next read returns the error again.
		if first, isFinal := j.scanner.First(); isFinal || err != nil || head.Len() > maxReadAhead {
			return first
		}
	}
}

// noteDeniedJobUpload tells the observer about a job whose own Authorization header has replaced
// the proxy's credentials.
func (p *Proxy) noteDeniedJobUpload(r *http.Request) {
	name, _, err := splitPath(r.URL.EscapedPath())
	if up := (*p.upstreams.Load())[name]; err == nil && up != nil && p.isJobUpload(r) {
		p.cfg.Uploads.NoteOwnHeaders(up.Name, up.URL.String())
	}
}

// digestOwnHeaders returns a digest of the forwarded headers that a job has added, which may affect where
// the archive stores the upload. It returns "" if there are none.
func digestOwnHeaders(header http.Header) string {
	own := http.Header{}
	for name, values := range header {
		switch name {
		case "Accept", "Accept-Encoding", "Content-Length", "Content-Type", "User-Agent", http.CanonicalHeaderKey(requestid.Header):
		default:
			own[name] = values
		}
	}
	if len(own) == 0 {
		return ""
	}
	digest := sha256.New()
	_ = own.Write(digest) // It sorts the headers, and a hash never fails.
	return hex.EncodeToString(digest.Sum(nil))
}

func (j *jobUpload) abortIfCancelled() {
	j.AwaitCancel()
	if j.Wanted.Err() != nil {
		j.abort(errJobCancelled)
	}
}

// RecordJobFailure adds a job to the failures of its uploads. If the proxy saw none of them fail,
// the job becomes a failure of its own.
func (p *Proxy) RecordJobFailure(job upload.JobFailure) {
	up := (*p.upstreams.Load())[job.Server]
	switch {
	case up == nil:
	case len(job.Requests) > 0:
		up.tracker.SetJob(job.Requests, job.Job, job.Study)
	default:
		up.tracker.RecordJobFailure(transfers.Failure{Server: job.Server, Job: job.Job, Study: job.Study, CauseKind: job.CauseKind, Cause: job.Cause, Remedy: job.Remedy})
		p.cfg.Log.Warn("an upload job failed in Orthanc", "server", job.Server, "job", job.Job, "cause", job.Cause, "hint", job.Advice)
	}
}
