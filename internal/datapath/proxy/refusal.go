package proxy

import (
	"cmp"
	"math"
	"net/http"

	"orthanc-oauth/internal/datapath/reply"
	"orthanc-oauth/internal/domain/upload"
)

// serveRefusal responds to a request with upload.RefusalHeader, and reports whether it was one. The archive is not asked.
func (p *Proxy) serveRefusal(w http.ResponseWriter, r *http.Request, t *transfer) bool {
	if r.Method != http.MethodGet || r.Header.Get(upload.RefusalHeader) == "" {
		return false
	}
	left := cmp.Or(t.up.busyStateFor(r.Header.Get(upload.RefusalHeader)), &t.up.quirks.uploads).pauseLeft()
	refusal := upload.Refusal{RetryAfterSeconds: int(math.Ceil(left.Seconds())), IsAboutImages: t.up.tracker.IsLastFailedUploadStudySpecific()}
	t.server = "" // This is no transfer, so it must not count as a sign that the archive works.
	reply.JSON(w, p.cfg.Version, http.StatusOK, refusal)
	return true
}
