package transfers

import (
	"net/http"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/dicomweb"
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

// ofKind gives a new problem the kind of its cause.
func ofKind(kind cause.Kind, p *problem.Problem) *problem.Problem {
	p.CauseKind = kind
	return p
}

// hintMayBeDown warns against changing Url during an outage. A gateway such as Traefik responds with 404 while
// its archive is stopped.
const hintMayBeDown = "if this Url has worked before, the archive may be down behind its gateway, so ask its operator before you change Url"

// problemsByStatus explains the statuses of responses that are forwarded to the caller unchanged. Advice
// for a passing problem never asks for a resend, because that may be automatic.
// The table is read-only.
var problemsByStatus = map[int]*problem.Problem{
	http.StatusAccepted: studyProblem(
		"the archive stored only some of the images, or modified them",
		"see the archive's log for the reason",
	),
	http.StatusBadRequest: studyProblem(
		"the archive rejects the request or the images as invalid",
		"see the archive's log for the reason; to find out whether only some images are rejected, send a single image",
	),
	http.StatusNotFound: archiveProblem(
		"the archive found nothing at this URL",
		"check that Url is the root of the DICOMweb service, the part before /studies; "+hintMayBeDown+"; for a retrieval, check that the study exists",
	),
	http.StatusMethodNotAllowed: archiveProblem(
		"the archive does not allow this operation at this URL",
		"check that Url is the root of the DICOMweb service, and that the archive allows this operation",
	),
	http.StatusNotAcceptable: archiveProblem(
		"the archive cannot deliver the requested format",
		"set HasWadoRsUniversalTransferSyntax to false for this server",
	),
	http.StatusConflict: studyProblem(
		"the archive has stored none of the images",
		"see the archive's log for the reason; common causes are an unsupported SOP class or a UID that belongs to another patient",
	),
	http.StatusLengthRequired: archiveProblem(
		"the archive requires the length of an upload in advance",
		"set ChunkedTransfers to false for this server",
	),
	http.StatusRequestEntityTooLarge: studyProblem(
		"the upload is larger than the archive, or a proxy in front of it, accepts",
		"raise the upload limit of the archive or its proxy (nginx: client_max_body_size), or send fewer images at once; when the plugin resends a study, it does that by itself",
	),
	http.StatusUnsupportedMediaType: studyProblem(
		"the archive does not accept this format or transfer syntax",
		"enable the transfer syntax in the archive, or transcode the study in Orthanc and send the result",
	),
	http.StatusMisdirectedRequest: archiveProblem(
		"a gateway in front of the archive cannot pass on requests for this host name",
		"ask the archive's operator to check the gateway; if this Url has never worked, check its host name",
	),
	http.StatusFailedDependency: archiveProblem(
		"a service that the archive depends on has failed",
		"ask the archive's operator; for Azure, check that the DICOM service can access its encryption key",
	),
	http.StatusRequestHeaderFieldsTooLarge: ofKind(cause.HeaderTooLarge, archiveProblem(
		"the archive, or a proxy in front of it, rejects the request header as too large, usually because of a long token",
		"raise the header size limit of the archive or its proxy, or configure the identity provider to put fewer groups and roles into the token",
	)),
	http.StatusTooManyRequests: archiveProblem(
		"the archive's rate limit is exceeded",
		"use fewer parallel transfers (ConcurrentJobs in Orthanc), or raise the rate limit or quota of the archive or its gateway",
	),
	http.StatusBadGateway: archiveProblem(
		"a gateway in front of the archive cannot reach it",
		"check that the archive itself is running",
	),
	http.StatusServiceUnavailable: archiveProblem(
		"the archive is overloaded or down for maintenance",
		"ask the archive's operator, or check its log or status page",
	),
	http.StatusGatewayTimeout: archiveProblem(
		"a gateway in front of the archive timed out waiting for the archive",
		"raise the gateway's timeout, or find out why the archive is slow",
	),
	http.StatusInsufficientStorage: archiveProblem(
		"the archive's storage is full",
		"free up space in the archive",
	),
}

const hintDuplicate = "no action is needed if the archive already has the same image; a corrected image needs a new UID, or the old image must be deleted from the archive first"

const (
	hintRejection = "ask the archive's operator whether the image is needed; if not, drop the study"
	hintPatient   = "correct the patient in Orthanc or in the archive, then send the study again"

	// Orthanc ignores an image that it already has, unless OverwriteInstances is set.
	hintReplaceImage = "delete the rejected image in Orthanc, and then send a corrected copy from the modality; Orthanc ignores the copy as long as it has the old image"
)

// These failure reasons concern one image or study, but pass by themselves.
const (
	reasonBeingCreated      = 0xB00F // Azure's conformance statement: 45071
	reasonStudyBeingDeleted = 0xA77A // dcm4chee's conformance statement
)

var outOfResources = archiveProblem("the archive is out of resources", "free up space in the archive")

// problemsByFailureReason explains why an archive has not stored an instance, by inclusive ranges
// of DICOM failure reasons (PS3.18, I.2.2; PS3.4, B.2.3; PS3.7, annex C). The first matching row
// applies. dcm4chee uses A770 to A77B for refusals, although the standard reserves that range for a
// lack of resources. The table is read-only.
var problemsByFailureReason = []struct {
	from, to    int
	explanation *problem.Problem
}{
	{0xA770, 0xA770, studyProblem("the archive refuses the image; for dcm4chee, this reason means that it already has this rejection note", hintRejection)},
	{0xA771, 0xA771, studyProblem("the archive refuses the image; for dcm4chee, this reason means that the image was rejected there earlier", hintRejection)},
	{0xA772, 0xA774, studyProblem("the archive refuses the image; for dcm4chee, this reason means a rejection note for an image that is missing, of another class or already rejected", hintRejection)},
	{0xA775, 0xA776, studyProblem("the archive refuses the image; for dcm4chee, this reason means a rejection note that its retention policy does not allow", hintRejection)},
	{0xA777, 0xA777, studyProblem("the archive refuses the image; for dcm4chee, this reason means that the patient ID is missing", hintPatient)},
	{0xA778, 0xA778, studyProblem("the archive refuses the image; for dcm4chee, this reason means that it has the study under another patient ID", hintPatient)},
	{0xA779, 0xA779, studyProblem("the archive refuses the image; for dcm4chee, this reason means that the patient's details conflict with those that it has", hintPatient)},
	{reasonStudyBeingDeleted, reasonStudyBeingDeleted, studyProblem("the archive cannot store the image now; for dcm4chee, this reason means that it is deleting the study", "wait until the deletion has finished")},
	{0xA77B, 0xA77B, studyProblem("the archive refuses the image; for dcm4chee, this reason means that it has an image with this UID in another study or series", "give the image a new UID, or delete the other image from the archive; then send the study again")},
	{0xA700, 0xA7FF, outOfResources},
	{0x0213, 0x0213, outOfResources},
	{reasonBeingCreated, reasonBeingCreated, studyProblem("another request is still storing this image in the archive", "if the reason stays, an earlier upload has left the image incomplete, so delete it from the archive")},
	{0xA900, 0xA9FF, studyProblem("the image's content does not match its SOP class", hintReplaceImage)},
	{0xC122, 0xC122, studyProblem("the archive does not accept the transfer syntax", "enable the transfer syntax in the archive, or transcode the study in Orthanc and send the result")},
	{0xC000, 0xCFFF, studyProblem("the archive cannot read the image, which may be corrupt", hintReplaceImage)},
	{dicomweb.ReasonProcessingFailure, dicomweb.ReasonProcessingFailure, studyProblem("the archive failed to process the image", "see the archive's log for the reason; if all images fail, check the archive's storage and database")},
	{dicomweb.ReasonDuplicate, dicomweb.ReasonDuplicate, studyProblem("the archive already has an image with this UID", hintDuplicate)},
	{dicomweb.ReasonDuplicateAzure, dicomweb.ReasonDuplicateAzure, studyProblem("the archive already has an image with this UID", hintDuplicate)},
	{0x0122, 0x0122, studyProblem("the archive does not support the SOP class", "enable the SOP class in the archive, or do not send such images")},
	{0x0124, 0x0124, archiveProblem("the client is not allowed to store the image", "grant the client write permission in the archive")},
}

// ReasonIsAboutInstance reports whether a failure reason is about the instance itself, so that
// sending it again would fail in the same way. That is assumed for unknown reasons.
func ReasonIsAboutInstance(reason int) bool {
	if reason == reasonBeingCreated || reason == reasonStudyBeingDeleted {
		return false
	}
	for _, r := range problemsByFailureReason {
		if r.from <= reason && reason <= r.to {
			return r.explanation.StudySpecific
		}
	}
	return true
}
