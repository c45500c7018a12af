package dicomweb

import (
	"net/http"
	"net/url"
	"strings"
)

// The operations, named after their DICOM services (PS3.18, 10 and 11).
const (
	OpStore    = "STOW"
	OpQuery    = "QIDO"
	OpRetrieve = "WADO"
	OpDelete   = "DELETE"
	OpWorklist = "UPS"
	OpOther    = "other"
)

// ClassifyOperation returns the operation of a request whose target lies below the archive's base
// URL. Target is nil if the request's path was invalid.
func ClassifyOperation(r *http.Request, base, target *url.URL) string {
	segments := []string{""}
	if target != nil {
		segments = strings.Split(strings.Trim(relativePath(base, target), "/"), "/")
	}
	last := segments[len(segments)-1]
	switch {
	case segments[0] == "workitems":
		return OpWorklist
	case r.Method == http.MethodDelete:
		return OpDelete
	case r.Method == http.MethodPost && isStorePath(segments) && carriesInstances(r):
		return OpStore
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		return OpOther
	case last == "studies" || last == "series" || last == "instances":
		return OpQuery
	}
	return OpRetrieve
}

// isStorePath reports whether a path is /studies or /studies/{UID}, the two targets of STOW-RS.
// Archives put other actions below /studies, such as exports and bulk updates.
func isStorePath(segments []string) bool {
	if segments[0] != "studies" || len(segments) > 2 {
		return false
	}
	// Only the first character is checked, because some devices write UIDs with letters in them.
	return len(segments) == 1 || segments[1] != "" && '0' <= segments[1][0] && segments[1][0] <= '9'
}

// carriesInstances reports whether a request has a body that can hold DICOM instances. Archives
// also accept JSON at the paths of STOW-RS, for example to edit a study.
func carriesInstances(r *http.Request) bool {
	mediaType, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";")
	mediaType = strings.ToLower(strings.TrimSpace(mediaType))
	if mediaType == "" {
		return r.ContentLength != 0
	}
	return mediaType == "application/dicom" || strings.HasPrefix(mediaType, "multipart/")
}

func relativePath(base, target *url.URL) string {
	return strings.TrimPrefix(target.EscapedPath(), strings.TrimRight(base.EscapedPath(), "/"))
}
