package node

import (
	"testing"
	"time"

	"orthanc-oauth/internal/datapath/transfers"
)

func TestIsResolved_NeedsALaterSuccessAndNoUnsentStudy(t *testing.T) {
	t.Parallel()
	failedAt := time.Now()
	earlier, later := failedAt.Add(-time.Minute), failedAt.Add(time.Minute)
	uploaded, queried := transfers.Record{LastSuccessAt: later, LastUploadAt: later}, transfers.Record{LastSuccessAt: later, LastUploadAt: earlier}
	for name, c := range map[string]struct {
		operation, study string
		server           transfers.Record
		unsent           map[string]bool
		want             bool
	}{
		"query, then a query":              {"QIDO", "", queried, map[string]bool{"a": true}, true},
		"query, then nothing":              {"QIDO", "", transfers.Record{LastSuccessAt: earlier}, nil, false},
		"upload, then only a query":        {"STOW", "a", queried, nil, false},
		"upload, then an upload":           {"STOW", "", uploaded, nil, true},
		"its study is unsent":              {"STOW", "a", uploaded, map[string]bool{"a": true}, false},
		"another study is unsent":          {"STOW", "a", uploaded, map[string]bool{"b": true}, true},
		"an unknown study is lost":         {"STOW", "a", uploaded, map[string]bool{"": true}, false},
		"unknown study, and one is unsent": {"STOW", "", uploaded, map[string]bool{"b": true}, false},
	} {
		if got := isResolved(transfers.Failure{Time: failedAt, Operation: c.operation, Study: c.study}, c.server, c.unsent); got != c.want {
			t.Errorf("%s: resolved is %v", name, got)
		}
	}
}
