package behaviour

import "net/http"

const jobSucceeds = "step 1: job succeeded: true"

// pluginScenarios run the plugin in a real Orthanc.
var pluginScenarios = []scenario{
	{
		name: "Orthanc sends, finds and retrieves a study with one token",
		host: plugin,
		steps: []step{
			sendStudy, request("POST /dicom-web/servers/pacs/qido", `{"Uri": "/studies", "Arguments": {"PatientID": "TEST"}}`), retrieveStudy,
			adminCall("GET status", "status", "sending.state"), adminCall("GET servers", "servers.0.registered"), instanceCommand("test pacs"), stopInstance,
		},
		want:  []string{jobSucceeds, "step 2: status 200", "images retrieved: 1.", "tokens granted: 1.", "step 7: exit code 0"},
		never: []string{clientSecret, "archive header Authorization: Basic"},
	},
	{
		name:  "Orthanc's study is sent again with a new token",
		host:  plugin,
		steps: []step{sendStudy, revokeGrantedTokens, sendStudy},
		want:  []string{"step 3: job succeeded: true", "tokens granted: 2."},
	},
	{
		name:  "Orthanc's study is sent again to a busy archive",
		host:  plugin,
		setUp: archiveRespondsFirst(http.StatusServiceUnavailable, "Retry-After: 1"),
		steps: []step{sendStudy},
		want:  []string{jobSucceeds, "archive requests: 2."},
	},
	{
		name:  "Orthanc's job fails if the archive refuses the study",
		host:  plugin,
		setUp: archiveRefusesUploads(http.StatusForbidden),
		steps: []step{sendStudy, adminCall("GET status", "status", "sending.state")},
		want:  []string{"step 1: job succeeded: false", `sending.state = "no"`},
	},
	{
		name:   "the plugin passes on ChunkedTransfers, HasDelete and the headers of a job",
		host:   plugin,
		server: `"ChunkedTransfers": false, "HasDelete": true, "HttpHeaders": {"X-Site": "north"}`,
		steps: []step{
			sendStudy, request("POST /dicom-web/servers/pacs/delete", `{"Level": "Study", "StudyInstanceUID": "1.2"}`),
			request("POST /dicom-web/servers/pacs/get", `{"Uri": "/studies", "HttpHeaders": {"api-key": "of the job"}}`),
		},
		want:  []string{jobSucceeds, "archive received DELETE /dicom-web/studies/1.2", "archive header Api-Key: of the job"},
		never: []string{"archive header Transfer-Encoding"},
	},
	{
		name: "the address of the Python plugin forwards requests, without identifying headers",
		host: plugin,
		steps: []step{
			request("GET /oauth-dicom-web/servers/pacs/studies?limit=1", "", "api-key: of-a-user", "Cookie: of-a-user", "Remote-AET: of-a-user"),
			uploadTo("/oauth-dicom-web/servers/pacs/studies", 512),
		},
		want:  []string{succeeds, "step 2: status 200", "archive received GET /dicom-web/studies?limit=1"},
		never: []string{"of-a-user"},
	},
	{
		name:  "the address of the Python plugin passes on the archive's headers",
		host:  plugin,
		setUp: archiveResponds(http.StatusOK, "[]", `Warning: 299 pacs "more results"`, `ETag: "1"`, "X-Total-Count: 7"),
		steps: []step{request("GET /oauth-dicom-web/servers/pacs/studies", "")},
		want:  []string{succeeds, "answer header Warning: 299"},
	},
	{
		name:  "the address of the Python plugin asks for no compression, which Orthanc would apply again",
		host:  plugin,
		steps: []step{request("GET /oauth-dicom-web/servers/pacs/studies", "", "Accept-Encoding: gzip")},
		want:  []string{succeeds},
		never: []string{"archive header Accept-Encoding: gzip"},
	},
	{
		name:   "a small Timeout ends the plugin's transfer",
		host:   plugin,
		server: `"Timeout": 1`,
		setUp:  archiveRespondsAfter(waitTimeout / 2),
		steps:  []step{sendStudy},
		want:   []string{"step 1: job succeeded: false"},
		timed:  true,
	},
	{
		name: "the section may be below DicomWeb, next to Orthanc's own servers",
		host: plugin,
		root: `"DicomWebOAuth": null, "DicomWeb": {"Servers": {"own": ["http://{archive}/own/"]}, "OAuth": {"Servers": {"pacs": {
			"Url": "http://{archive}/dicom-web/", "TokenEndpoint": "http://{provider}/token", "ClientId": "radiology", "ClientSecretFile": "{dir}/client-secret"}}}}`,
		steps: []step{sendStudy, request("GET /dicom-web/servers", "")},
		want:  []string{jobSucceeds, `answer body [ "own", "pacs" ]`},
	},
	{
		name:  "without a section the plugin is idle",
		host:  plugin,
		root:  `"DicomWebOAuth": null`,
		steps: []step{adminCall("GET status", "status"), adminCall("GET live")},
		want:  []string{`field status = "idle"`, "step 2: status 200"},
	},
	{
		name:   "Orthanc does not start with an error in the section",
		host:   plugin,
		server: `"Url": null`,
		want:   []string{"start refused"},
	},
}
