package behaviour

import "net/http"

const (
	succeeds = "step 1: status 200"
	mebibyte = 1 << 20
)

// transferScenarios are about what a sidecar passes between its caller and the archive.
var transferScenarios = []scenario{
	{
		name: "a query reaches the archive with its arguments and headers",
		steps: []step{request("GET /pacs/studies?PatientName=M%C3%BCller%5E*&includefield=00081030&includefield=00080060&empty=&plus=a+b", "",
			"Accept: application/dicom+json", "Accept-Charset: utf-8", "Accept-Language: de", "Accept-Encoding: gzip", "Cache-Control: no-cache",
			"User-Agent: viewer", "X-Api-Key: key", "Ocp-Apim-Subscription-Key: key", "X-Department: radiology", "Traceparent: 00-01-02-01")},
		want:  []string{succeeds, "archive header Authorization: Bearer token-1", "archive header X-Api-Key: key"},
		never: []string{"archive header X-Request-Id", "archive header X-Forwarded", clientSecret, password},
	},
	{
		name: "uploads arrive whole and can be found and retrieved",
		steps: []step{
			upload(512), uploadTo("/pacs/studies/"+studyUID, 300_000, "Transfer-Encoding: chunked"),
			request("GET /pacs/studies?StudyInstanceUID="+studyUID, ""),
			request("GET /pacs/studies/"+studyUID, "", `Accept: multipart/related; type="application/dicom"; transfer-syntax=*`),
			adminCall("GET status", "status", "sending.state", "backend.name", "members", "servers_configured"),
		},
		want: []string{succeeds, "step 2: status 200", "step 4: answer part 1: application/dicom", "archive requests: 4.", "tokens granted: 1."},
	},
	{
		name:  "all methods of DICOMweb reach the archive",
		setUp: archiveResponds(http.StatusOK, "[]"),
		steps: []step{
			request("DELETE /pacs/studies/1.2", ""), request("HEAD /pacs/studies", ""), request("OPTIONS /pacs/studies", ""),
			request("POST /pacs/workitems?1.2", `[{"00741000": {}}]`, "Content-Type: application/dicom+json"),
			request("PUT /pacs/workitems/1.2/state", `[{"00081195": {}}]`, "Content-Type: application/dicom+json"),
		},
		want: []string{"archive received DELETE /dicom-web/studies/1.2", "archive received PUT /dicom-web/workitems/1.2/state"},
	},
	{
		name: "a partial answer reaches the caller with its headers",
		setUp: archiveResponds(http.StatusPartialContent, "part", "Content-Type: application/octet-stream", "Content-Range: bytes 0-3/10",
			`ETag: "1"`, `Warning: 299 pacs "more results"`, "Cache-Control: private", "X-Total-Count: 7"),
		steps: []step{request("GET /pacs/studies/1/series/2/instances/3/frames/1,2", "", "Range: bytes=0-3", `If-None-Match: "0"`)},
		want:  []string{"step 1: status 206", "answer body part", "archive header Range: bytes=0-3"},
	},
	{
		name:  "a query without matches keeps its 204",
		setUp: archiveResponds(http.StatusNoContent, ""),
		steps: []step{query},
		want:  []string{"step 1: status 204"},
	},
	{
		name:  "errors of the archive reach the caller and are not repeated",
		setUp: archiveResponds(http.StatusInternalServerError, "disk failure", "Content-Type: text/plain"),
		steps: []step{upload(512)},
		want:  []string{"step 1: status 500", "archive requests: 1."},
	},
	{
		name:  "an archive that forbids a request causes 502, and the failure is listed",
		setUp: archiveResponds(http.StatusForbidden, ""),
		steps: []step{query, adminCall("GET failures", "total", "failures.0.server", "failures.0.operation", "failures.0.half", "failures.0.remote_status")},
		want:  []string{"step 1: status 502", "remote_status = 403"},
	},
	{
		name:   "an archive that is down causes 502",
		server: `"Url": "http://{closed}/dicom-web/"`,
		steps:  []step{query, adminCall("GET live")},
		want:   []string{"step 1: status 502", "step 2: status 200"},
	},
	{
		name:  "a login page is not taken for a stored upload",
		setUp: archiveResponds(http.StatusOK, "<!DOCTYPE html><html><body>Sign in</body></html>", "Content-Type: text/html"),
		steps: []step{upload(512)},
		want:  []string{"step 1: status 502"},
	},
	{
		name:  "a redirect below the archive's URL is followed",
		setUp: archiveRespondsFirst(http.StatusTemporaryRedirect, "Location: /dicom-web/v2/studies"),
		steps: []step{upload(512)},
		want:  []string{succeeds, "archive received POST /dicom-web/v2/studies"},
	},
	{
		name:  "a redirect to another path is not followed",
		setUp: archiveResponds(http.StatusFound, "", "Location: /login"),
		steps: []step{query},
		want:  []string{"step 1: status 502"},
		never: []string{"archive received GET /login"},
	},
	{
		name:  "an upload is repeated for a busy archive",
		setUp: archiveRespondsFirst(http.StatusServiceUnavailable, "Retry-After: 1"),
		steps: []step{upload(512)},
		want:  []string{succeeds, "archive requests: 2."},
	},
	{
		name:  "a query is repeated for a throttling archive",
		setUp: archiveRespondsFirst(http.StatusTooManyRequests, "Retry-After: 1"),
		steps: []step{query},
		want:  []string{succeeds, "archive requests: 2."},
	},
	{
		name:  "by default an upload of 7 MiB is repeated with a new token",
		steps: []step{query, revokeGrantedTokens, upload(7 * mebibyte)},
		want:  []string{"step 3: status 200", "step 3: archive header Authorization: Bearer token-2"},
	},
	{
		name:   "HttpHeaders and SendRequestId add headers",
		server: `"HttpHeaders": {"Ocp-Apim-Subscription-Key": "configured", "X-Remote-User": "orthanc"}, "SendRequestId": true`,
		steps:  []step{request("GET /pacs/studies", "", "Ocp-Apim-Subscription-Key: from the caller")},
		want:   []string{succeeds, "archive header X-Remote-User: orthanc", "archive header X-Request-Id"},
	},
	{
		name:  "a wrong password and an unknown server are refused",
		steps: []step{request("GET /pacs/studies", "", "Authorization: Basic bW9kYWxpdHk6d3Jvbmc="), request("GET /other/studies", "")},
		want:  []string{"step 1: status 401", "step 2: status 404", "archive requests: 0."},
	},
	{
		name:   "by default a certificate from an unknown authority is refused",
		server: `"Url": "https://{archive}/dicom-web/"`,
		setUp:  archiveUsesTLS,
		steps:  []step{query},
		want:   []string{"step 1: status 502", "archive requests: 0."},
	},
	{
		name:   "VerifySSL names a private authority, by a relative file name",
		server: `"Url": "https://{archive}/dicom-web", "VerifySSL": "ca.pem"`,
		files:  caFiles,
		setUp:  archiveUsesTLS,
		steps:  []step{query},
		want:   []string{succeeds},
	},
	{
		name:   "SSL_CERT_FILE names a private authority",
		server: `"Url": "https://{archive}/dicom-web/"`,
		env:    []string{"SSL_CERT_FILE={dir}/ca.pem"},
		files:  caFiles,
		setUp:  archiveUsesTLS,
		steps:  []step{query},
		want:   []string{succeeds},
	},
}
