package proxy

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"orthanc-oauth/internal/app/problem"
)

// MaxFailures is how many failures of a server are remembered: those of a routing
// rule's last burst, in 64 KiB at most.
const MaxFailures = 64

// maxTextBytes bounds a text of a remembered failure, in bytes. What is said for a log is
// shorter, but for the names in it.
const maxTextBytes = 600

// Failure is a transfer that did not succeed, as an operator sees it later. It names no
// patient: neither path nor query is kept, nor any UID.
type Failure struct {
	Time      time.Time `json:"time"` // of its end
	Server    string    `json:"server"`
	Operation string    `json:"operation"`        // "STOW", "QIDO", "WADO", "DELETE", "UPS" or "other"
	Request   string    `json:"request_id"`       // as in the log
	Job       string    `json:"job_id,omitempty"` // Orthanc's, where it is known; a moment after the failure
	Unsent    bool      `json:"unsent,omitempty"` // and what that was to send has not arrived since

	Cause  string `json:"cause"`            // in one sentence
	Do     string `json:"do,omitempty"`     // about it
	Half   string `json:"half,omitempty"`   // that failed: "token", "archive" or "caller"; "" for a fault of ours
	Detail string `json:"detail,omitempty"` // what the log has, with the words of the provider
	Said   string `json:"said,omitempty"`   // by the archive, which may name a patient; see Config.Private

	OfImages bool `json:"-"` // it is about what was sent: the next study may well arrive

	ErrorCode    string `json:"error_code,omitempty"`    // absent where the archive's own answer was passed on
	HTTPStatus   int    `json:"http_status"`             // that the caller got
	RemoteStatus int    `json:"remote_status,omitempty"` // the archive's own

	Size     int64 `json:"size_bytes,omitempty"` // of the upload, where the caller said it
	Sent     int64 `json:"sent_bytes"`           // of it, when it failed
	Received int64 `json:"received_bytes"`       // of the answer
	Millis   int64 `json:"duration_ms"`
}

// failureLog are the last ones of one server. They outlive a changed configuration.
type failureLog struct {
	mu      sync.Mutex
	ring    []Failure // a ring once it is full; the oldest is at total % MaxFailures
	total   int64
	uploads uploadWindow
}

func (f *failureLog) add(failure Failure) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.ring) < MaxFailures {
		f.ring = append(f.ring, failure)
	} else {
		f.ring[f.total%MaxFailures] = failure
	}
	f.total++
	if failure.Operation == OpStore && failure.Half != problem.Caller {
		f.uploads.advanceTo(failure.Time).Failed[23]++
	}
}

// countStoredUpload notes that an upload has succeeded.
func (f *failureLog) countStoredUpload() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.uploads.advanceTo(time.Now()).Sent[23]++
}

// setJob adds the job to a failure that is still remembered.
func (f *failureLog) setJob(failure Failure, job string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range f.ring {
		if f.ring[i].Request == failure.Request && f.ring[i].Time.Equal(failure.Time) {
			f.ring[i].Job = job
		}
	}
}

func (f *failureLog) list() ([]Failure, int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.ring), f.total
}

// Record is what the requests to a server have come to.
type Record struct {
	Archive ArchiveStatus
	NoToken *problem.Trouble // why the last request had no token that the archive takes
	Served  time.Time        // when a transfer last succeeded; zero for never
	Sent    time.Time        // and that was an upload
	Last    *Failure         // the newest
	Day     Day
}

// Record returns that of a server: nothing where it is not configured.
func (p *Proxy) Record(name string) (r Record) {
	up := (*p.upstreams.Load())[name]
	if up == nil {
		return Record{Archive: ArchiveStatus{State: ArchiveUnknown}}
	}
	h, f := up.health, up.failures
	h.mu.Lock()
	defer h.mu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	r = Record{Archive: h.statusLocked(), NoToken: h.noToken, Served: h.lastSuccessAt, Sent: h.lastUploadAt, Day: *f.uploads.advanceTo(time.Now())}
	if f.total > 0 {
		last := f.ring[(f.total-1)%MaxFailures]
		r.Last = &last
	}
	return r
}

// Failures returns the remembered failures of a server, or of all where the name is "",
// newest first, and how many there have been since the start, by server. It returns
// false where no such server is configured.
func (p *Proxy) Failures(server string) (last []Failure, total map[string]int64, ok bool) {
	total = map[string]int64{}
	for name, up := range *p.upstreams.Load() {
		if server == "" || server == name {
			ofServer, n := up.failures.list()
			last, total[name] = append(last, ofServer...), n
		}
	}
	slices.SortFunc(last, func(a, b Failure) int {
		return cmp.Or(b.Time.Compare(a.Time), strings.Compare(a.Server, b.Server))
	})
	return last, total, server == "" || len(total) > 0
}

// FindJobs has find say to which of Orthanc's jobs a failed transfer belongs, "" where
// that is not known. It may block: no transfer waits for it. It is called before any
// request is served.
func (p *Proxy) FindJobs(find func(Failure) (id string)) { p.findJob = find }

// findJobInBackground looks for the job of a failure.
func (p *Proxy) findJobInBackground(up *upstream, failure Failure) {
	if p.findJob == nil {
		return
	}
	p.requests.Go("job of a failure", func(context.Context) {
		if id := p.findJob(failure); id != "" {
			up.failures.setJob(failure, truncateText(id))
		}
	})
}

// Failed returns how many transfers have failed since the start.
func (p *Proxy) Failed() (total int64) {
	for _, up := range *p.upstreams.Load() {
		_, n := up.failures.list()
		total += n
	}
	return total
}

// recordOutcome keeps a transfer that did not succeed.
func (t *transfer) recordOutcome(r *http.Request, status int, took time.Duration) (failure Failure, failed bool) {
	f := cmp.Or(t.failure, t.bodyFailure)
	t.storeResult = t.storeResult.Finish()
	if sent, known := t.instancesSent(); known && t.storeResult != nil && t.result == "ok" {
		t.storeResult.Reconcile(sent)
	}
	if f == nil {
		if status < http.StatusBadRequest && !t.storeResult.IsFailure(status) {
			t.up.health.recordSuccess(t.storeResult != nil)
			return failure, false // as nearly all of them
		}
		f = t.explainErrorResponse(r, status)
	}
	// The archive's own answer to a query says nothing about uploads. Nor does a permission
	// that is missing, of a client that may store.
	if upload := t.operation == OpStore; upload || f.Code != "" && (f.Code != problem.CodeScope || !t.up.health.hasStored()) {
		t.up.health.recordFailure(f, upload)
	}
	failure = Failure{
		Time: time.Now().UTC(), Server: t.server, Operation: t.operation, Request: t.id.String(),
		Cause: truncateText(f.Reason()), Do: truncateText(f.Help()), Half: f.Half, OfImages: f.OfImages,
		ErrorCode: f.Code, HTTPStatus: status, RemoteStatus: t.remoteStatus, Millis: took.Milliseconds(),
		Size: max(0, r.ContentLength), Sent: t.bytesSent.Load(), Received: t.bytesReceived.Load(),
	}
	if f.Code != "" {
		failure.Detail = truncateText(f.Error())
		t.errorText = &ErrorText{[]string{f.Words.Description}, []byte(f.Words.Body)}
	}
	if t.up.proxy.cfg.Private && f.Half == problem.Archive {
		failure.Said = t.errorText.Redacted(append(identifiersIn(t.target), t.up.headerSecrets()...))
	}
	t.up.failures.add(failure)
	return failure, true
}

// explainErrorResponse returns what an answer of the archive's own means, which has gone to the caller
// as it was.
func (t *transfer) explainErrorResponse(r *http.Request, status int) *problem.Trouble {
	f := t.explainStatus(status)
	f.Cause += fmt.Sprintf(" (it answered %s with %d", t.operation, status)
	if t.storeResult != nil && t.storeResult.Reason != 0 {
		f.Cause += fmt.Sprintf(", reason %04X", t.storeResult.Reason)
	}
	f.Cause += ")"
	f.Because(t.exceededLimit(r))
	if status >= http.StatusBadRequest {
		t.up.nameDroppedHeaders(f, r)
	}
	return f
}

// explainStatus returns what the archive says by a status and the words beside it.
func (t *transfer) explainStatus(status int) *problem.Trouble {
	explanation, fromText := problemsByStatus[status], t.errorText.explanation()
	isVagueStatus := slices.Contains([]int{http.StatusBadRequest, http.StatusConflict, http.StatusUnprocessableEntity, http.StatusInternalServerError}, status)
	switch {
	case t.storeResult != nil && t.storeResult.Failed+t.storeResult.Unconfirmed > 0:
		explanation = explainStoreResult(t.storeResult, fromText)
	case fromText != nil && isVagueStatus:
		explanation = fromText
	case explanation != nil:
	case status == http.StatusUnprocessableEntity:
		explanation = problemsByStatus[http.StatusBadRequest]
	case status >= http.StatusInternalServerError:
		explanation = archiveProblem("the archive has an internal error", "see its log for the reason; send again once that is fixed")
	default:
		explanation = archiveProblem("the archive refuses the request", "see its log for the reason")
	}
	f := *explanation
	f.Remote = status
	return &f
}

func truncateText(text string) string {
	if len(text) <= maxTextBytes {
		return text
	}
	return strings.ToValidUTF8(text[:maxTextBytes], "") + "..." // a copy: the whole text is let go
}
