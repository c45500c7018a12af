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

// MaxFailures is how many failures are kept for each server. That covers the last burst of a
// routing rule, in at most 64 KiB.
const MaxFailures = 64

// maxTextBytes limits each text of a stored failure. The product's own messages are shorter, unless
// they contain very long names.
const maxTextBytes = 600

// Failure describes a failed transfer for operators. It identifies no patient: the path, the query
// and UIDs are not stored. The only exception is ArchiveText.
type Failure struct {
	Time      time.Time `json:"time"` // when the transfer ended
	Server    string    `json:"server"`
	Operation string    `json:"operation"`        // "STOW", "QIDO", "WADO", "DELETE", "UPS" or "other"
	Request   string    `json:"request_id"`       // the same ID as in the log
	Job       string    `json:"job_id,omitempty"` // Orthanc's job, if known; set shortly after the failure
	Unsent    bool      `json:"unsent,omitempty"` // the job's studies have not been delivered since

	Cause  string `json:"cause"`            // the cause, in one sentence
	Do     string `json:"do,omitempty"`     // advice for the operator
	Half   string `json:"half,omitempty"`   // the failing side: "token", "archive" or "caller"; "" for an internal error
	Detail string `json:"detail,omitempty"` // the logged error, including the identity provider's message
	Said   string `json:"said,omitempty"`   // the archive's text, which may name a patient; see proxy.Config.Private

	OfImages bool `json:"-"` // the images caused the failure, so the next study may succeed

	ErrorCode    string `json:"error_code,omitempty"`    // empty if the archive's own response was forwarded
	HTTPStatus   int    `json:"http_status"`             // the status that the caller received
	RemoteStatus int    `json:"remote_status,omitempty"` // the status that the archive sent

	Size     int64 `json:"size_bytes,omitempty"` // the upload's Content-Length, if it had one
	Sent     int64 `json:"sent_bytes"`           // bytes uploaded before the failure
	Received int64 `json:"received_bytes"`       // bytes of the response
	Millis   int64 `json:"duration_ms"`
}

// failureLog holds the most recent failures and the upload statistics of one server. It survives a
// reload.
type failureLog struct {
	mu      sync.Mutex
	ring    []Failure // once it is full, the oldest entry is at total % MaxFailures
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

// countStoredUpload counts a successful upload.
func (f *failureLog) countStoredUpload() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.uploads.advanceTo(time.Now()).Sent[23]++
}

// setJob sets the job ID of a failure, if the failure is still in the log.
func (f *failureLog) setJob(failure Failure, job string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range f.ring {
		if f.ring[i].Request == failure.Request && f.ring[i].Time.Equal(failure.Time) {
			f.ring[i].Job = job
		}
	}
}

// list returns a copy of the stored failures, in no particular order, and the number of all
// failures.
func (f *failureLog) list() ([]Failure, int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.ring), f.total
}

// Record is a snapshot of the outcomes of the requests to one server.
type Record struct {
	Archive ArchiveStatus
	NoToken *problem.Trouble // set if the last request failed for lack of a usable token
	Served  time.Time        // when a transfer last succeeded; zero if none has
	Sent    time.Time        // when an upload last succeeded; zero if none has
	Last    *Failure         // the most recent failure, or nil
	Day     Day
}

// Record returns the current record of a server. For an unknown server, the record is empty.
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

// Failures returns the stored failures of a server, newest first, and the number of failures since
// the start by server name. An empty name selects all servers. The last result is false if the
// server is not configured.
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

// FindJobs sets the function that returns the ID of the Orthanc job behind a failed transfer, or ""
// if it is unknown. The function runs in the background and may block. FindJobs must be called
// before the first request is served.
func (p *Proxy) FindJobs(find func(Failure) (id string)) { p.findJob = find }

// findJobInBackground looks up the Orthanc job of a failure and adds it to the failure log.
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

// recordOutcome updates the archive's health and statistics with a finished transfer. If the
// transfer failed, it also adds the failure to the failure log and returns it.
func (t *transfer) recordOutcome(r *http.Request, status int, took time.Duration) (failure Failure, failed bool) {
	f := cmp.Or(t.failure, t.bodyFailure)
	t.storeResult = t.storeResult.Finish()
	if sent, known := t.instancesSent(); known && t.storeResult != nil && t.result == "ok" {
		t.storeResult.Reconcile(sent)
	}
	if f == nil {
		if status < http.StatusBadRequest && !t.storeResult.IsFailure(status) {
			t.up.health.recordSuccess(t.storeResult != nil)
			return failure, false
		}
		f = t.explainErrorResponse(r, status)
	}
	// An error that the archive returns for a query says nothing about uploads. Neither does a
	// missing permission for a query, if the client has been able to store.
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

// explainErrorResponse explains a failure whose response was forwarded to the caller unchanged.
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

// explainStatus returns the most specific explanation of a response: from its STOW result, from a
// known phrase in its error text, or from its status.
func (t *transfer) explainStatus(status int) *problem.Trouble {
	explanation, fromText := problemsByStatus[status], t.errorText.matchKnownPhrase()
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
	return strings.ToValidUTF8(text[:maxTextBytes], "") + "..." // The copy lets the long original be garbage collected.
}
