package transfers

import (
	"net/http"

	"orthanc-oauth/internal/app/dicomweb"
	"orthanc-oauth/internal/app/problem"
)

// archiveProblem returns a problem that is attributed to the archive.
func archiveProblem(cause, advice string) *problem.Problem {
	return &problem.Problem{Side: problem.SideArchive, Cause: cause, Hints: []string{advice}}
}

// studyProblem is like archiveProblem, for a problem that the next study may not have.
func studyProblem(cause, advice string) *problem.Problem {
	t := archiveProblem(cause, advice)
	t.StudySpecific = true
	return t
}

// problemsByStatus explains the statuses of responses that are forwarded to the caller unchanged.
// The table is read-only.
var problemsByStatus = map[int]*problem.Problem{
	http.StatusAccepted: studyProblem(
		"the archive stored only some of the instances, or changed them",
		"see its log for the instances and the reason",
	),
	http.StatusBadRequest: studyProblem(
		"the archive rejects the request or the images as invalid",
		"see its log for the reason; try to send a single instance",
	),
	http.StatusNotFound: archiveProblem(
		"the archive has nothing at this address",
		"check that Url is the root of the DICOMweb service, the part before /studies; for a retrieval, check that the study exists",
	),
	http.StatusMethodNotAllowed: archiveProblem(
		"the archive does not offer this service at this address",
		"check that Url is the root of the DICOMweb service, and that the archive allows this operation",
	),
	http.StatusNotAcceptable: archiveProblem(
		"the archive cannot deliver the requested format",
		"set HasWadoRsUniversalTransferSyntax to false for this server",
	),
	http.StatusConflict: studyProblem(
		"the archive has stored none of the instances",
		"see its log for the reason: usually an unsupported SOP class, or a UID that another patient already has",
	),
	http.StatusLengthRequired: archiveProblem(
		"the archive requires the length of an upload in advance",
		"set ChunkedTransfers to false for this server",
	),
	http.StatusRequestEntityTooLarge: studyProblem(
		"the upload is larger than the archive, or a proxy in front of it, accepts",
		"raise the limit there (nginx: client_max_body_size), or send the study series by series: each of Orthanc's jobs is one request",
	),
	http.StatusUnsupportedMediaType: studyProblem(
		"the archive does not take this format or transfer syntax",
		"have Orthanc transcode before it sends, or allow the syntax at the archive",
	),
	http.StatusRequestHeaderFieldsTooLarge: archiveProblem(
		"the archive, or a proxy in front of it, takes no request header of this size, which is mostly the token's",
		"raise the limit there, or have the identity provider put less into the token (groups, roles)",
	),
	http.StatusTooManyRequests: archiveProblem(
		"the archive's quota of requests is used up",
		"send again later and less at a time, or raise the quota there",
	),
	http.StatusBadGateway: archiveProblem(
		"a gateway in front of the archive cannot reach it",
		"check that the archive itself is running",
	),
	http.StatusServiceUnavailable: archiveProblem(
		"the archive is overloaded, or closed for maintenance",
		"send again later; see its log or status page",
	),
	http.StatusGatewayTimeout: archiveProblem(
		"a gateway in front of the archive got no answer from it in time",
		"raise the gateway's timeout, or find out why the archive is slow",
	),
	http.StatusInsufficientStorage: archiveProblem(
		"the archive's storage is full",
		"free some space there",
	),
}

const hintDuplicate = "see its log for the instance; if the archive has the right one, nothing is missing"

// problemsByFailureReason explains why an archive has not stored an instance, by inclusive ranges
// of DICOM failure reasons (PS3.18, I.2.2; PS3.4, B.2.3; PS3.7, annex C). The table is read-only.
var problemsByFailureReason = []struct {
	from, to    int
	explanation *problem.Problem
}{
	{0xA700, 0xA7FF, archiveProblem("it is out of resources", "free some space there, and send the study again")},
	{0xA900, 0xA9FF, studyProblem("the content does not fit the SOP class", "have whoever made the instance correct it; the archive's log names it")},
	{0xC122, 0xC122, studyProblem("it does not take the transfer syntax", "have Orthanc transcode before it sends, or allow the syntax at the archive")},
	{0xC000, 0xCFFF, studyProblem("it cannot read the instance, which may be corrupt", "get the instance from the modality again; the archive's log names it")},
	{0x0110, 0x0110, studyProblem("it failed to process the instance", "see its log for the reason")},
	{dicomweb.ReasonDuplicate, dicomweb.ReasonDuplicate, studyProblem("it has an instance with this UID already", hintDuplicate)},
	{dicomweb.ReasonDuplicateAzure, dicomweb.ReasonDuplicateAzure, studyProblem("it has an instance with this UID already", hintDuplicate)},
	{0x0122, 0x0122, studyProblem("it does not support the SOP class", "allow the SOP class at the archive, or do not send such instances")},
	{0x0124, 0x0124, archiveProblem("the client may not store it", "give the client the permission at the archive")},
}

// ReasonIsAboutInstance reports whether a failure reason is about the instance itself, so that
// sending it again would fail in the same way. That is assumed for unknown reasons.
func ReasonIsAboutInstance(reason int) bool {
	for _, r := range problemsByFailureReason {
		if r.from <= reason && reason <= r.to {
			return r.explanation.StudySpecific
		}
	}
	return true
}
