package main

import (
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/proctest"
)

func TestVerify_FindsADropAlthoughItsMetadataHasAName(t *testing.T) {
	t.Parallel()
	l := startVerifyLabWith(t, map[string]any{"UserMetadata": map[string]int{"Dropped": 7950, "Reviewer": 1024}})
	dropped, err := l.orthanc.ImportInstances(t.Context(), proctest.SyntheticStudy(1, 2))
	l.must(err)
	l.recordDrop("archive", dropped...)
	missing := l.store(l.orthanc, proctest.SyntheticStudy(2, 1))
	_, err = l.orthanc.Do(t.Context(), http.MethodPut, "/studies/"+missing+"/metadata/Reviewer", "", strings.NewReader("a name"))
	l.must(err)
	l.must(l.orthanc.AwaitStable(t.Context(), missing))
	l.expect("archive", exitFailed, "1 missing", "1 dropped")
}
