package proxy

import (
	"math"
	"net/http"
	"time"

	"orthanc-oauth/internal/app/reply"
	"orthanc-oauth/internal/app/resend/upload"
)

// serveRefusal responds to a request with upload.RefusalHeader, and reports whether it was one. The archive is not asked.
func (p *Proxy) serveRefusal(w http.ResponseWriter, r *http.Request, t *transfer) bool {
	if r.Method != http.MethodGet || r.Header.Get(upload.RefusalHeader) == "" {
		return false
	}
	left := max(0, time.Until(time.UnixMilli(t.up.quirks.retryAt.Load())))
	refusal := upload.Refusal{RetryAfterSeconds: int(math.Ceil(left.Seconds())), IsAboutImages: t.up.tracker.IsLastFailedUploadStudySpecific()}
	t.server = "" // This is no transfer, so it must not count as a sign that the archive works.
	reply.JSON(w, p.cfg.Version, http.StatusOK, refusal)
	return true
}
