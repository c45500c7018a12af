//go:build chaos

package webui_test

import (
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"

	"orthanc-oauth/internal/testkit/waitfor"
)

func TestSupport_ShowsTheDoctorsProblemsFirst(t *testing.T) {
	b := openTab(t)
	origin, at := serveScene(t, failingScene())
	b.loadPage(at, phone)
	b.click("#run-doctor")
	b.waitUntil("!byId('doctor').hidden")
	if got := b.visible("#doctor :is([data-is=state], [data-is=name], summary)"); got != "Problem|token|Note|disk|2 checks passed" {
		t.Errorf("the report shows %s", got)
	}
	b.wantNoOverflow()
	b.wantNoErrors(origin)
}

func TestSupport_SaysThatTheDoctorsReportIsCached(t *testing.T) {
	for _, isCached := range []bool{false, true} {
		b, s := openTab(t), healthyScene()
		s.report.IsCached = isCached
		_, at := serveScene(t, s)
		b.loadPage(at, desktop)
		b.click("#run-doctor")
		b.waitUntil("!byId('doctor').hidden")
		if got := b.text("#doctor-summary"); strings.Contains(got, "repeats the checks") != isCached {
			t.Errorf("cached %v: the summary is %q", isCached, got)
		}
	}
}

func TestSupport_DownloadsTheBundle(t *testing.T) {
	b, folder := openTab(t), t.TempDir()
	_, at := serveScene(t, failingScene())
	b.loadPage(at, desktop)
	callDevTools(b, browser.SetDownloadBehavior, browser.SetDownloadBehaviorParams{
		Behavior: browser.SetDownloadBehaviorBehaviorAllow, DownloadPath: folder, BrowserContextID: chromedp.FromContext(b.ctx).BrowserContextID,
	})
	b.click("#download-bundle")
	var packed []byte // Chromium may reserve the name with an empty file.
	for deadline := time.Now().Add(waitfor.HangTimeout); len(packed) == 0 && time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		packed, _ = os.ReadFile(filepath.Join(folder, "orthanc-oauth-orthanc-1.tar.gz"))
	}
	unzipped, err := gzip.NewReader(bytes.NewReader(packed))
	must(t, err)
	content, err := io.ReadAll(unzipped)
	must(t, err)
	if !strings.Contains(string(content), "AADSTS7000222") {
		t.Errorf("the bundle lacks the provider's error:\n%s", content)
	}
}
