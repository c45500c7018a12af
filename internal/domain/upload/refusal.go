package upload

// RefusalHeader turns a query into the question for a server's Refusal. Orthanc passes on neither the archive's
// status nor its headers, so the commands send and verify ask the proxy, through Orthanc's DICOMweb client.
// Its value is the operation that has failed, such as dicomweb.OpQuery. Any other value stands for uploads.
const RefusalHeader = "X-Orthanc-Oauth-Refusal"

// Refusal is what the proxy knows about the latest failures of one server.
type Refusal struct {
	// RetryAfterSeconds is what is left of the archive's last Retry-After for that operation.
	RetryAfterSeconds int `json:"retry_after_seconds"`
	// IsAboutImages says that the last failed upload was rejected for its content or size, so waiting does not help.
	IsAboutImages bool `json:"about_images"`
}
