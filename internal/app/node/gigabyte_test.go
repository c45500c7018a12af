//go:build chaos

package node

import (
	"net/http"
	"runtime"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// A study just below HealthImaging's size limit arrives without being held in memory. For a study
// just above the limit, the log names the limit. The test takes half a minute, and
// "make chaos SUITE=alone" runs it.
func TestNode_AGigabyteReachesHealthImaging(t *testing.T) {
	if !testenv.InNetworkNamespace(t) {
		return
	}
	d := newDataStore(t)
	get(d.node, "/aws/studies") // replace the first token, which is too old; a large upload cannot be retried
	if got := d.sendStudy(t, 999_999_999); got != http.StatusOK {
		t.Errorf("below the limit: %d\n%s", got, d.logs)
	}
	var memory runtime.MemStats
	if runtime.ReadMemStats(&memory); memory.Sys > 200<<20 {
		t.Errorf("took %d MiB of memory", memory.Sys>>20)
	}
	if got := d.sendStudy(t, 1_000_000_001); got != http.StatusRequestEntityTooLarge || !strings.Contains(d.logs.String(), "AWS HealthImaging accepts at most 1 GB") {
		t.Errorf("above the limit: %d\n%s", got, d.logs)
	}
	if sizes, _ := d.Uploads(); len(sizes) != 1 || sizes[0] != 999_999_999 {
		t.Errorf("stored %v", sizes)
	}
}
