package upload

import "time"

// HoldsHeader turns a query into the question for a server's Holds. The command send asks that through
// Orthanc's DICOMweb client, because it knows neither the admin address nor the token of a sidecar.
const HoldsHeader = "X-Orthanc-Oauth-Holds"

// Holds is what the proxy's list says about one server.
type Holds struct {
	URL string `json:"url"`
	// Studies has Orthanc's IDs of the studies that must not be sent without an operator's decision.
	Studies []string `json:"studies"`
	// StudyUIDs has the hashes of the UIDs of those that Orthanc may know under another ID.
	StudyUIDs []uint64 `json:"study_uids,omitempty"`
	// FailedAt and Cause describe the newest failure in the list.
	FailedAt time.Time `json:"failed_at,omitzero"`
	Cause    string    `json:"cause,omitempty"`
}
