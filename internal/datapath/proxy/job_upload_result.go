package proxy

import (
	"maps"
	"net/http"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/util/seqs"
)

// maxNamedInstances bounds the UIDs that are kept of one response.
const maxNamedInstances = 200_000

// recordInstance takes one item of the archive's response. If the response lists an image several
// times, a failure outranks a confirmation.
func (j *jobUpload) recordInstance(item dicomweb.StoreItem) {
	j.recordDuplicate(item)
	outcome := outcomeOfItem(item)
	earlier, isRepeated := j.named[item.UID]
	switch {
	case !isRepeated && len(j.named) >= maxNamedInstances:
	case !isRepeated:
		j.named[item.UID] = outcome
	case earlier.IsConfirmed() == outcome.IsConfirmed():
		j.named[item.UID] = max(earlier, outcome)
	default:
		j.named[item.UID] = min(earlier, outcome)
	}
}

// recordDuplicate notes an item if the archive already had its UID.
func (j *jobUpload) recordDuplicate(item dicomweb.StoreItem) {
	if dicomweb.IsDuplicate(item.Reason) && len(j.duplicates) < maxNamedInstances {
		j.duplicates[item.UID] = true
	}
}

func outcomeOfItem(item dicomweb.StoreItem) upload.Outcome {
	switch {
	case !item.Failed:
		return upload.OutcomeStored
	case dicomweb.IsDuplicate(item.Reason):
		return upload.OutcomeDuplicate
	case item.Reason == dicomweb.ReasonProcessingFailure:
		return upload.OutcomeNotProcessed
	case transfers.ReasonIsAboutInstance(item.Reason):
		return upload.OutcomeRefused
	}
	return upload.OutcomeFailed
}

// correctStoredCount returns how many of the items that the response lists as stored can be believed.
// A response that names only UIDs of the upload has not assigned new ones. If it leaves an image out,
// naming another one twice does not make up for that.
func (j *jobUpload) correctStoredCount(stored int) int {
	sentUIDs, namedImages := map[string]bool{}, 0
	for _, image := range j.scanner.Images() {
		sentUIDs[image.UID] = true
		if _, isNamed := j.named[image.UID]; isNamed {
			namedImages++
		}
	}
	hasNewUIDs := seqs.Any(maps.Keys(j.named), func(uid string) bool { return !sentUIDs[uid] })
	if hasNewUIDs || len(j.named) == 0 || len(j.named) >= maxNamedInstances {
		return stored
	}
	return min(stored, namedImages)
}

// finishJobUpload reports the result to the observer. F is nil if the upload has succeeded.
func (t *transfer) finishJobUpload(f *problem.Problem) {
	isComplete := t.job.scanner.IsComplete() // It comes first, because the transport may still be reading.
	images := t.job.scanner.Images()
	result := upload.Result{Others: upload.OutcomeUnknown}
	refused := f != nil && f.StudySpecific && t.remoteStatus < http.StatusInternalServerError
	if f != nil {
		result = t.describeFailedUpload(f, refused)
	} else if sent, known := t.instancesSent(); known && t.storeResult != nil && t.storeResult.Stored >= sent {
		result.Confirmed = sent
	}
	result.IsComplete = isComplete
	result.BytesSent = t.bytesSent.Load()
	shared := sharedUIDs(images)
	result.Images = make(map[dicomweb.Image]upload.Outcome, len(images))
	result.Duplicates = map[string]int{}
	for _, image := range images {
		if t.job.duplicates[image.UID] {
			result.Duplicates[image.UID]++
		}
		outcome, isNamed := t.job.named[image.UID]
		switch {
		case result.Confirmed > 0: // The count also holds for an archive that assigns new UIDs.
			outcome = upload.OutcomeStored
		case !isNamed:
			outcome = result.Others
		case outcome.IsConfirmed() && t.remoteStatus >= http.StatusInternalServerError:
			outcome = upload.OutcomeUnknown // The archive may have rolled the whole upload back.
		case outcome.IsConfirmed() && shared[image.UID]:
			outcome = upload.OutcomeOmitted // The response does not say which of the images it means.
		case !outcome.IsConfirmed() && !refused:
			outcome = upload.OutcomeFailed
		}
		result.Images[image] = outcome
		if image.Study == "" && !outcome.IsConfirmed() {
			result.IsComplete = false
		}
	}
	t.job.finish(result)
}

// sharedUIDs returns the UIDs that belong to several different images.
func sharedUIDs(images []dicomweb.Image) map[string]bool {
	shared := map[string]bool{}
	idByUID := make(map[string]string, len(images))
	for _, image := range images {
		if id, seen := idByUID[image.UID]; seen && id != image.ID {
			shared[image.UID] = true
		}
		idByUID[image.UID] = image.ID
	}
	return shared
}

// describeFailedUpload returns a result without images. Refused is true if the archive has
// rejected the content of the upload.
func (t *transfer) describeFailedUpload(f *problem.Problem, refused bool) upload.Result {
	isInternalError := t.remoteStatus == http.StatusInternalServerError && !t.invalidToken
	// Orthanc breaks an upload off if it cannot read one of the files.
	brokenOffByOrthanc := t.upload != nil && t.upload.sourceError() != nil && f.Side == problem.SideCaller
	hasCallerLeft := f.Result == problem.ResultClientGone && t.job.Wanted.Err() == nil // After a cancel, the proxy ends the upload.
	hasNoResponse := t.remoteStatus == 0 && f.Side != problem.SideCaller
	return upload.Result{
		Failed:        true,
		IsInterrupted: hasCallerLeft || f.Result == problem.ResultClosing,
		Others:        t.outcomeOfUnnamed(refused),
		Cause:         cause.Cause{Kind: f.CauseKind, Text: f.Reason()},
		Advice:        f.Remedy().Advice,
		TimedOut:      f.Code == problem.CodeTimeout && t.bytesSent.Load() > 0 || t.remoteStatus == http.StatusGatewayTimeout,
		CutOff:        hasNoResponse || t.describeResponse(t.remoteStatus).MayBeCutOff(),
		Unavailable:   !f.StudySpecific && !isInternalError,
		ArchiveFails:  t.up.tracker.Record().Archive.Fails(),
		Origin:        upload.Origin{Side: f.Side, Code: f.Code, RemoteStatus: f.RemoteStatus},
		TokenRejected: t.job.tokenRejected,
		TokenExpired:  f.CauseKind&cause.TokenExpired != 0,
		TooLarge:      t.remoteStatus == http.StatusRequestEntityTooLarge,
		Divisible:     len(t.job.named) == 0 && (isInternalError || brokenOffByOrthanc || t.outcomeOfUnnamed(refused) == upload.OutcomeRefused),
	}
}

// outcomeOfUnnamed returns what became of the instances that the response to a failed upload does not name.
func (t *transfer) outcomeOfUnnamed(refused bool) upload.Outcome {
	status, result := t.remoteStatus, t.storeResult
	instances, known := t.instancesSent()
	switch {
	case t.bytesSent.Load() == 0, known && instances == 0:
		return upload.OutcomeFailed
	case status == 0, t.bodyFailure != nil, status >= http.StatusInternalServerError:
		return upload.OutcomeUnknown
	case !refused:
		return upload.OutcomeFailed
	case result != nil && result.Failed == result.Duplicates && (status < http.StatusBadRequest || len(t.job.named) > 0):
		return upload.OutcomeOmitted // No failure in the response can be about them.
	case result != nil && result.Reason == dicomweb.ReasonProcessingFailure:
		return upload.OutcomeNotProcessed
	case result != nil && !transfers.ReasonIsAboutInstance(result.Reason):
		return upload.OutcomeFailed
	}
	return upload.OutcomeRefused
}
