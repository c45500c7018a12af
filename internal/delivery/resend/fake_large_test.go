package resend

import (
	"bytes"
	"flag"
	"strings"
	"time"

	"orthanc-oauth/internal/delivery/resend/labelsearch"
	"orthanc-oauth/internal/domain/orthanc"
)

var searchTime = flag.Duration("resend.search-time", 0, "the duration of each search for labelled instances; above 100ms, it counts as slow")

// beginRead returns the duration of a request whose cost grows with the database.
func (d *fakeDatabase) beginRead(request orthanc.Request) time.Duration {
	isLabelSearch := request.URI == "/tools/find" && bytes.Contains(request.Body, []byte(`"Labels"`))
	switch {
	case isLabelSearch && bytes.Contains(request.Body, []byte(`"Level":"Instance"`)):
		d.searchedPages++
		return d.searchTime
	case strings.HasPrefix(request.URI, "/studies/") && strings.HasSuffix(request.URI, "/instances"):
		return d.studyReadTime
	case strings.HasPrefix(request.URI, "/series/") && strings.HasSuffix(request.URI, "/instances"):
		return d.seriesReadTime
	}
	return 0
}

// slowDownSomeSearches gives about a third of the random histories a database in which each search is slow.
func (s *site) slowDownSomeSearches(seed uint64) {
	if seed%11 >= 7 {
		s.db.searchTime = max(s.db.searchTime, labelsearch.SlowAfter+time.Millisecond)
	}
}
