package transfers

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/util/hint"
)

// Response describes an archive's response that needs an explanation.
type Response struct {
	Server      string // the name of the server, for the commands in the advice
	Status      int
	Text        *ErrorText            // may be nil
	StoreResult *dicomweb.StoreResult // nil unless it is a readable response to a STOW request

	UploadTime time.Duration // how long a STOW request had run when the response came; otherwise 0
	IsEarly    bool          // the response came before the end of the upload
}

// Explain returns the problem behind a response to the given operation that is an error, or that
// does not confirm all instances.
func (r Response) Explain(operation string) *problem.Problem {
	f := r.bestExplanation()
	r.explainCutOff(f)
	if r.Status == http.StatusNotAcceptable && operation == dicomweb.OpQuery { // The usual advice is about retrievals.
		f.Hints = []string{"the archive must answer queries in the format that the caller accepts, usually application/dicom+json; enable that format in the archive or its gateway"}
	}
	if r.hasRejectedImages(f) {
		f = f.WithRemedy(hint.Do(AdviceToFindImages+"; "+f.Remedy().Advice, hint.Command{"verify", hint.ServerArgument(r.Server), "--since", "7d", "--json"}))
	}
	f.Cause += fmt.Sprintf(" (%s returned HTTP %d", operation, r.Status)
	if r.StoreResult != nil && r.StoreResult.Reason != 0 {
		f.Cause += fmt.Sprintf(", reason %04X", r.StoreResult.Reason)
	}
	f.Cause += ")"
	return f
}

// AdviceToFindImages introduces verify --json. It mentions the unsent images, because Orthanc's job stops
// at a rejected image, and nobody must delete the good images after it.
const AdviceToFindImages = "to list the rejected images and any that were not sent yet, run {command}"

// hasRejectedImages reports whether the response, whose explanation is f, blames images that an operator has to find.
func (r Response) hasRejectedImages(f *problem.Problem) bool {
	result := r.StoreResult
	if result == nil {
		return false
	}
	return result.Failed > 0 && f.StudySpecific && !f.AlreadyPresent && ReasonIsAboutInstance(result.Reason)
}

// ExplainProbe decides what the response to a probe query means for uploads. Not every error is a
// problem, because some archives support only storing; such an error yields only a note. HasStored
// says whether the archive has already stored an upload.
func (r Response) ExplainProbe(hasStored bool) (note string, f *problem.Problem) {
	status := r.Status
	if status < http.StatusBadRequest {
		return "", nil
	}
	responded := fmt.Sprintf("returned %d (%s)", status, http.StatusText(status))
	note, f = responded+" for a test query, but did not reject the token", r.bestExplanation()
	f.Status, f.Transient = http.StatusBadGateway, status == http.StatusTooManyRequests // An upload would wait and retry.
	switch {
	case status == http.StatusNotImplemented && hasStored:
		return note, nil
	case status >= http.StatusInternalServerError, f.Transient, status == http.StatusMisdirectedRequest, status == http.StatusFailedDependency:
		f.Message = "the archive " + responded + "; this is not a problem with the token"
	case f.CauseKind == cause.HeaderTooLarge:
		f.Message = "the archive " + responded + ": the request header is too large"
	case f.CauseKind == cause.WrongTLS:
		f.Message = "the archive " + responded
	case !hasStored && r.SuggestsWrongURL():
		f = archiveProblem("", "check Url for a wrong or missing name, such as an AE title, a partition or a store; it must be the whole address before /studies")
		if status == http.StatusNotFound { // A restart forgets that the archive has stored uploads.
			f.Hints = append(f.Hints, hintMayBeDown)
		}
		f.Code, f.RemoteStatus, f.Message = problem.CodeRequest, status, problemsByStatus[http.StatusNotFound].Cause+": it "+responded
	case status == http.StatusNotFound:
		return note + "; it may be down, unless it only accepts uploads", nil
	default:
		return note, nil
	}
	return "", f
}

// SuggestsWrongURL reports whether archives use the response's status for an address that they do not serve.
func (r Response) SuggestsWrongURL() bool {
	return r.Status == http.StatusBadRequest || r.Status == http.StatusNotFound || r.Status == http.StatusGone
}

// bestExplanation returns the most specific explanation of a response: from its STOW result, from a
// known phrase in its error text, or from its status.
func (r Response) bestExplanation() *problem.Problem {
	status := r.Status
	explanation, fromText := problemsByStatus[status], r.Text.matchKnownPhrase()
	isVagueStatus := slices.Contains([]int{http.StatusBadRequest, http.StatusConflict, http.StatusUnprocessableEntity, http.StatusInternalServerError}, status)
	switch {
	case r.StoreResult != nil && r.StoreResult.Failed+r.StoreResult.Unconfirmed > 0:
		explanation = explainStoreResult(r.StoreResult, fromText)
	case fromText != nil && isVagueStatus:
		explanation = fromText
	case explanation != nil:
	case status == http.StatusUnprocessableEntity:
		explanation = problemsByStatus[http.StatusBadRequest]
	case status >= http.StatusInternalServerError:
		explanation = archiveProblem("the archive has an internal error", "see the archive's log for the reason, or ask its operator")
	default:
		explanation = archiveProblem("the archive rejects the request", "see the archive's log for the reason")
	}
	f := *explanation
	f.RemoteStatus = status
	return &f
}

// explainStoreResult explains a STOW response with failed or unconfirmed instances. If detail is
// not nil, it is used instead of the explanation of the failure reason.
func explainStoreResult(v *dicomweb.StoreResult, detail *problem.Problem) *problem.Problem {
	sent := v.Stored + v.Failed + v.Unconfirmed
	if v.OnlyDuplicatesFailed() {
		t := studyProblem(fmt.Sprintf("%d of the %d images of an upload are already present in the archive, which keeps its own version", v.Failed, sent), hintDuplicate)
		t.AlreadyPresent = true
		return t
	}
	if v.Failed == 0 {
		confirmed := "none"
		if v.Stored > 0 {
			confirmed = fmt.Sprintf("only %d", v.Stored)
		}
		return studyProblem(
			fmt.Sprintf("the archive confirmed %s of the %d images of an upload and reported no error, so the unconfirmed images may not have been stored", confirmed, sent),
			"check whether the archive has the whole study; if not, see its log for the reason",
		)
	}
	t := *problemsByStatus[http.StatusConflict]
	if v.Stored > 0 {
		t = *problemsByStatus[http.StatusAccepted]
		t.Cause = fmt.Sprintf("the archive has stored only %d of the %d images of an upload", v.Stored, sent)
	}
	for _, r := range problemsByFailureReason {
		if detail == nil && r.from <= v.Reason && v.Reason <= r.to {
			detail = r.explanation
		}
	}
	if detail == nil {
		return &t
	}
	summary := t.Cause
	t = *detail
	t.Cause = summary + ": " + detail.Cause
	return &t
}
