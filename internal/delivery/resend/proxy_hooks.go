package resend

import (
	"cmp"
	"strings"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/proof"
	"orthanc-oauth/internal/domain/upload"
)

// BeginUpload is called by the proxy for each upload of a job. The proxy must call finish once.
// While the archive is failing, BeginUpload can block for up to discoveryTimeout. For one of the engine's own
// jobs, it calls Orthanc.
func (e *Engine) BeginUpload(request upload.Request) (policy upload.Policy, finish func(upload.Result)) {
	to := archives.NewDestination(request.Server, request.URL)
	var violatesRules bool
	if request.Batch == "" {
		// A job that fails at once could leave Orthanc's history before the tracker has seen it. Shortly after a
		// failed upload to this archive, the upload therefore waits until the tracker has read all of Orthanc's
		// jobs. The engine's own jobs do not wait, because it knows them already.
		e.tracker.AwaitDiscovery(to.Hash)
	} else {
		violatesRules = e.sender.violatesRules(request.Batch)
		e.sender.readOthersDecisions(request.Batch)
	}
	e.rt.Lock()
	defer e.rt.Unlock()
	isWithheld := violatesRules || e.sender.isWithheldLocked(request.Batch)
	uploads := e.uploads.Begin(to, request, e.servers.Archive(to.Hash).Schedule().StoredAt())
	e.servers.Archive(to.Hash).BeginUpload(request)
	e.tracker.NoteUploadLocked()
	if request.Headers != "" {
		e.servers.NoteOwnHeaders(to.Hash, time.Now())
	}
	caps := e.rt.CapabilitiesLocked()
	entersBacklog := caps.ListsEveryFailure() || caps.UsesProxyList() && request.Batch != ""
	policy = upload.Policy{
		WrongArchive: request.Batch != "" && !strings.HasPrefix(request.Batch, to.Hash),
		Withheld:     isWithheld,
		WillBeResent: e.servers.IsAutomatic(to.Hash) && entersBacklog && request.Headers == "",
		AwaitCancel:  func() { e.tracker.AwaitCancel(uploads) },
	}
	policy.Wanted = uploads.Admit(policy.WrongArchive)
	if b := e.sender.batches[request.Batch]; b != nil {
		policy.MayBeStored = b.content.MayBeStored()
	}
	for own := range e.sender.allSubmissionsLocked() {
		if own.ID() == request.Batch {
			own.NoteUpload(uploads, isWithheld)
		}
	}
	return policy, func(result upload.Result) { e.finishUpload(to, uploads, request.RequestID, result, isWithheld) }
}

func (e *Engine) finishUpload(to archives.Destination, uploads *proof.Uploads, requestID string, result upload.Result, isWithheld bool) {
	e.rt.Lock()
	defer e.rt.Unlock()
	timing := e.servers.Archive(to.Hash).EndUpload(requestID)
	uploads.Record(result, requestID, timing)
	wasAsked := !uploads.IsForbidden() && !isWithheld
	if mayBeCutOffByStop := e.rt.IsStoppingLocked() && result.Failed; wasAsked && !mayBeCutOffByStop {
		result.Cause = cmp.Or(result.Cause, upload.CauseUnconfirmed)
		e.servers.RecordResult(to, result, timing, uploads.EndedAt())
	}
	if e.jobs.EndedCountLocked() > 0 {
		e.rt.WakeWorker() // One of them may be waiting for this result.
	}
	if result.Failed {
		e.tracker.NoteFailedUploadLocked()
	}
}

// NoteOwnHeaders records that jobs to a server may have their own HttpHeaders. A job does not show
// its headers, so for some time all jobs that end without an upload are held.
func (e *Engine) NoteOwnHeaders(server, url string) {
	e.rt.WithLock(func() { e.servers.NoteOwnHeaders(archives.NewDestination(server, url).Hash, time.Now()) })
}
