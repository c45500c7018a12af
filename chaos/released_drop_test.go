//go:build chaos

// This test needs a newer Orthanc than Debian 12 has. make chaos SUITE=orthanc-versions runs it.

package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/testkit/compattest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

// stallingArchive fails all uploads. While its mutex is held, it delays that response.
type stallingArchive struct {
	sync.Mutex
	uploads atomic.Int64
}

func (a *stallingArchive) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodPost {
		_, _ = io.Copy(io.Discard, r.Body)
		a.uploads.Add(1)
		a.Lock()
		defer a.Unlock()
	}
	w.WriteHeader(http.StatusBadGateway) // A drop of rejected images would only give them up.
}

// Only its stored cause marks a study that is held again after a drop. A build that does not recognize that
// cause would send the study with the other held ones.
func TestReleased_ADroppedStudyStaysHeldAfterUpgradeAndRollback(t *testing.T) {
	t.Parallel()
	tools, previous, current := needOrthanc(t), compattest.Previous(t), currentBuild()
	for name, c := range map[string]struct{ writer, reader compattest.Build }{"upgrade": {previous, current}, "rollback": {current, previous}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			remote := new(stallingArchive)
			server := httptest.NewServer(remote)
			t.Cleanup(server.Close)
			upstream, err := url.Parse(server.URL)
			must(t, err)
			w := newWorld(t, worldOptions{upstream: upstream})

			o := w.startOrthancWithBuild(t, tools, c.writer)
			study := dropDuringUpload(t, o, remote)
			o.Stop()

			o = w.startOrthancWithBuild(t, tools, c.reader)
			waitForHold(t, o, "cancelled")
			resend := func(selection map[string]string) int {
				var result struct{ Data struct{ Studies int } }
				must(t, o.Post(t.Context(), "/dicomweb-oauth/unsent/resend", selection, &result))
				return result.Data.Studies
			}
			if resend(map[string]string{"state": "held"}) != 0 {
				t.Fatal("a resend of the held studies has sent the dropped one")
			}
			if resend(map[string]string{"study": study}) != 1 {
				t.Error("a resend by name has not sent the study")
			}
		})
	}
}

// dropDuringUpload drops a waiting study while a second job sends it, lets that job fail, and returns the study's id.
func dropDuringUpload(t *testing.T, o *proctest.Orthanc, remote *stallingArchive) string {
	t.Helper()
	var dicomWeb struct{ Version string }
	must(t, o.Get(t.Context(), "/plugins/dicom-web", &dicomWeb))
	if minor, err := strconv.Atoi(strings.TrimPrefix(dicomWeb.Version, "1.")); err == nil && minor < 18 {
		testenv.NeedsNewerOrthanc(t, "before version 1.18, the DICOMweb plugin does not say what a job sends")
	}
	study, err := o.ImportStudy(t.Context(), makeStudy(1, 1))
	must(t, err)
	submit := func() {
		must(t, o.Post(t.Context(), "/dicom-web/servers/"+archive+"/stow", map[string]any{"Resources": []string{study}, "Synchronous": false}, nil))
	}
	submit()
	waitForHold(t, o, "")
	func() {
		remote.Lock()
		defer remote.Unlock()
		before := remote.uploads.Load()
		submit()
		eventually(t, func(context.Context) error {
			if remote.uploads.Load() == before {
				return errors.New("the second upload has not arrived")
			}
			return nil
		})
		must(t, o.Post(t.Context(), "/dicomweb-oauth/unsent/drop", map[string]string{"study": study}, nil))
	}()
	waitForHold(t, o, "cancelled")
	return study
}

func waitForHold(t *testing.T, o *proctest.Orthanc, hold string) {
	t.Helper()
	eventually(t, func(context.Context) error {
		if list := listUnsent(t, o); len(list) != 1 || list[0].Hold != hold {
			return fmt.Errorf("the list is %+v, want one study with the hold %s", list, hold)
		}
		return nil
	})
}
