package proxy

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/reply"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/util/hint"
)

// report records a finished request in the metrics, the archive's health and, if it failed, the
// logs.
func (p *Proxy) report(rec *reply.Recorder, r *http.Request, t *transfer, took time.Duration) {
	m := p.cfg.Metrics
	m.Replies.Count(r.Method, t.endpoint, rec.Status, took)
	if t.server == "" {
		return
	}
	if t.result == "" {
		t.result = problem.ResultOK
		if rec.Status >= http.StatusBadRequest {
			t.result = problem.ResultRemoteError
		}
	}
	t.recordReachability()
	if failure, failed := t.recordOutcome(r, rec.Status, took); failed {
		if t.result == problem.ResultOK {
			t.result = problem.ResultRemoteError // Instances are missing despite the successful status.
		}
		isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
		// Every failed upload is logged, because only those of Orthanc's jobs have another lasting record.
		if !isRead || p.queryLog.allow(t.result, failure) {
			p.logFailure(failure, t.result)
		}
	}
	m.countResult(t)
}

// logFailure logs a failed transfer. The path and the query are left out, because they identify
// patients.
func (p *Proxy) logFailure(failure transfers.Failure, result problem.Result) {
	attrs := []any{"server", failure.Server}
	if failure.ErrorCode != "" {
		attrs = append(attrs, "code", failure.ErrorCode)
	}
	attrs = append(attrs, "cause", failure.Cause, "request", failure.RequestID, "result", string(result), "status", failure.HTTPStatus, "remote_status", failure.RemoteStatus)
	if failure.Detail != "" {
		attrs = append(attrs, "error", failure.Detail)
	}
	if failure.Advice != "" {
		attrs = append(attrs, "hint", failure.Advice)
	}
	p.cfg.Log.Warn("request failed", attrs...)
}

// recordReachability counts a request that failed because of the token or the archive. If the
// archive has responded normally instead, it records that in the archive's health.
func (t *transfer) recordReachability() {
	switch f := t.failure; {
	case f != nil:
		if f.Side == problem.SideToken || f.Side == problem.SideArchive {
			t.metrics.failures.WithLabelValues(t.server, f.Side).Inc()
		}
	case t.remoteStatus != 0 && t.remoteStatus < http.StatusInternalServerError && t.remoteStatus != http.StatusTooManyRequests:
		t.up.tracker.RecordResponse()
	}
}

// recordOutcome passes a finished transfer to the server's tracker. If the transfer failed, it
// returns the new entry of the failure log.
func (t *transfer) recordOutcome(r *http.Request, status int, took time.Duration) (failure transfers.Failure, failed bool) {
	f := cmp.Or(t.failure, t.bodyFailure)
	t.storeResult = t.storeResult.Finish()
	if sent, known := t.instancesSent(); known && t.storeResult != nil && t.result == problem.ResultOK {
		if t.job != nil {
			t.storeResult.Stored = t.job.correctStoredCount(t.storeResult.Stored)
		}
		t.storeResult.Reconcile(sent)
	}
	if f == nil && (status >= http.StatusBadRequest || t.storeResult.IsFailure(status)) {
		f = t.explainErrorResponse(r, status)
	}
	if t.job != nil {
		defer t.finishJobUpload(f) // The failure must be in the log before its job is.
		if t.job.Withheld {
			return failure, false
		}
	}
	if f == nil {
		t.up.tracker.RecordSuccess(t.storeResult != nil)
		return failure, false
	}
	if t.job != nil && t.job.WillBeResent {
		f = withoutAdviceToSendAgain(f)
	}
	failure = transfers.Failure{
		Server: t.server, Operation: t.operation, RequestID: t.id.String(),
		HTTPStatus: status, RemoteStatus: t.remoteStatus, Millis: took.Milliseconds(),
		Size: max(0, r.ContentLength), Sent: t.bytesSent.Load(), Received: t.bytesReceived.Load(),
	}
	if t.up.proxy.cfg.Private && f.Side == problem.SideArchive {
		text := t.errorText
		if f.Code != "" { // The response was not forwarded, so its text is in the problem.
			text = transfers.ErrorTextOf(f.RemoteError)
		}
		failure.ArchiveText = text.Redacted(append(identifiersIn(t.target), t.credentials.secrets()...))
	}
	if study := t.refusedStudy(f); study != "" {
		return t.up.tracker.RecordRefusal(failure, f, study), true
	}
	return t.up.tracker.RecordFailure(failure, f), true
}

// recordStoreItem takes one item of the response to a STOW request.
func (t *transfer) recordStoreItem(item dicomweb.StoreItem) {
	if item.Failed && t.firstFailedUID == "" {
		t.firstFailedUID = item.UID
	}
	if t.job != nil {
		t.job.recordInstance(item)
	}
}

// refusedStudy identifies the study of an upload whose images the archive has refused for a reason about the
// images, and otherwise returns "". Only the uploads of jobs are scanned, so for others an image stands for
// its study.
func (t *transfer) refusedStudy(f *problem.Problem) string {
	result := t.storeResult
	hasReason := result != nil && result.Reason != 0 && t.remoteStatus < http.StatusInternalServerError
	if !hasReason || !f.StudySpecific || f.AlreadyPresent || !transfers.ReasonIsAboutInstance(result.Reason) {
		return ""
	}
	if t.job == nil {
		return t.firstFailedUID
	}
	var studies []string
	for _, image := range t.job.scanner.Images() {
		studies = append(studies, image.StudyUID)
	}
	if studies = slices.Compact(studies); len(studies) != 1 {
		return ""
	}
	return studies[0]
}

// withoutAdviceToSendAgain returns a copy, because other requests may share the problem.
func withoutAdviceToSendAgain(f *problem.Problem) *problem.Problem {
	changed := *f
	changed.SendAgain = 0
	return &changed
}

// explainErrorResponse explains a failure whose response was forwarded to the caller unchanged.
func (t *transfer) explainErrorResponse(r *http.Request, status int) *problem.Problem {
	f := t.describeResponse(status).Explain(t.operation)
	f.Explain(t.exceededLimit(r))
	if status >= http.StatusBadRequest {
		t.up.nameDroppedHeaders(f, r)
	}
	return f
}

func (t *transfer) describeResponse(status int) transfers.Response {
	return transfers.Response{
		Server: t.up.Name, Status: status, Text: t.errorText, StoreResult: t.storeResult,
		UploadTime: t.uploadTime(t.respondedAt), IsEarly: t.upload != nil && !t.upload.sourceExhausted(),
	}
}

// exceededLimit describes the known limit of the archive that explains an error response, or
// returns the zero Hint.
func (t *transfer) exceededLimit(r *http.Request) hint.Hint {
	isThrottle := t.remoteStatus == http.StatusTooManyRequests || t.remoteStatus >= http.StatusInternalServerError
	if t.up.ExplainLimit == nil || t.remoteStatus < http.StatusBadRequest || t.remoteStatus == http.StatusUnauthorized || isThrottle {
		return hint.Hint{}
	}
	return hint.New(t.up.ExplainLimit(r.Method, t.target, max(r.ContentLength, t.bytesSent.Load())))
}

// Record returns the current record of a server. For an unknown server, the record is empty.
func (p *Proxy) Record(name string) transfers.Record {
	up := (*p.upstreams.Load())[name]
	if up == nil {
		return transfers.Record{Archive: transfers.ArchiveStatus{State: transfers.ArchiveUnknown}}
	}
	return up.tracker.Record()
}

// Failures returns the stored failures of a server, newest first, and the number of failures since
// the start by server name. An empty name selects all servers. The last result is false if the
// server is not configured.
func (p *Proxy) Failures(server string) (last []transfers.Failure, total map[string]int64, ok bool) {
	total = map[string]int64{}
	for name, up := range *p.upstreams.Load() {
		if server == "" || server == name {
			ofServer, n := up.tracker.Failures()
			last, total[name] = append(last, ofServer...), n
		}
	}
	slices.SortFunc(last, func(a, b transfers.Failure) int {
		return cmp.Or(b.Time.Compare(a.Time), strings.Compare(a.Server, b.Server))
	})
	return last, total, server == "" || len(total) > 0
}

// FailureCount returns how many transfers have failed since the start.
func (p *Proxy) FailureCount() (total int64) {
	for _, up := range *p.upstreams.Load() {
		_, n := up.tracker.Failures()
		total += n
	}
	return total
}
