//go:build chaos

package webui_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/testkit/waitfor"
)

var screenshotDir = flag.String("page.docs", "", "folder for the pictures of docs/operations")

// browserTab is a Chromium tab that records its console errors and its requests.
type browserTab struct {
	t   *testing.T
	ctx context.Context

	mu            sync.Mutex
	consoleErrors []string
	requestedURLs []string
}

// viewport describes the emulated screen.
type viewport struct {
	width, height int64
	dark, phone   bool
}

var desktop = viewport{width: 1180, height: 860}

// chromium is the browser process that all tests share.
var chromium context.Context

func TestMain(m *testing.M) {
	testenv.ClearEnvironment()
	time.Local = time.FixedZone("IST", 19800) // The instance is not in the zone of the browser, and not in UTC.
	flag.Parse()
	flags := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath("chromium"), chromedp.NoSandbox,
		chromedp.Flag("host-resolver-rules", "MAP *.example 127.0.0.1"))
	process, end := chromedp.NewExecAllocator(context.Background(), flags...)
	var closeAll context.CancelFunc
	chromium, closeAll = chromedp.NewContext(process)
	code := m.Run()
	closeAll()
	end()
	os.Exit(code)
}

// openTab returns a new tab with its own cookies and passwords.
func openTab(t *testing.T) *browserTab {
	t.Helper()
	testenv.RequireCommand(t, "chromium")
	must(t, chromedp.Do(chromium)) // This starts the browser on first use.
	tab, closeTab := chromedp.NewContext(chromium, chromedp.WithNewBrowserContext())
	t.Cleanup(closeTab)
	b := &browserTab{t: t, ctx: tab}
	must(t, chromedp.Listen(tab, b.recordEvent))
	for _, enable := range []cdp.Command[cdp.Empty, cdp.Empty]{log.Enable, runtime.Enable} {
		callDevTools(b, enable, cdp.Empty{})
	}
	callDevTools(b, network.Enable, network.EnableParams{})
	return b
}

func (b *browserTab) recordEvent(event any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch e := event.(type) {
	case *log.EventEntryAdded:
		b.consoleErrors = append(b.consoleErrors, e.Entry.Text+" "+e.Entry.URL)
	case *runtime.EventConsoleAPICalled:
		b.consoleErrors = append(b.consoleErrors, fmt.Sprint("console: ", e.Type))
	case *runtime.EventExceptionThrown:
		b.consoleErrors = append(b.consoleErrors, e.ExceptionDetails.Text)
	case *network.EventRequestWillBeSent:
		b.requestedURLs = append(b.requestedURLs, e.Request.URL)
	}
}

// stepContext returns the context that limits one step in the browser.
func (b *browserTab) stepContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(b.ctx, waitfor.HangTimeout)
}

func callDevTools[P any](b *browserTab, command cdp.Command[P, cdp.Empty], params P) {
	b.t.Helper()
	ctx, cancel := b.stepContext()
	defer cancel()
	_, err := chromedp.Call(ctx, command, params)
	must(b.t, err)
}

func run[T any](b *browserTab, action chromedp.Action[T]) T {
	b.t.Helper()
	ctx, cancel := b.stepContext()
	defer cancel()
	value, err := chromedp.Run(ctx, action)
	must(b.t, err)
	return value
}

// loadPage opens a URL and waits until the page has rendered its first data.
func (b *browserTab) loadPage(at string, v viewport) {
	b.t.Helper()
	scheme := map[bool]string{false: "light", true: "dark"}[v.dark]
	callDevTools(b, emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{Width: v.width, Height: v.height, DeviceScaleFactor: 1, Mobile: v.phone})
	callDevTools(b, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}})
	run(b, chromedp.Navigate(at))
	b.waitUntil("document.getElementById('about').textContent !== ''")
}

// waitUntil waits until a JavaScript expression is true in the page.
func (b *browserTab) waitUntil(expression string) {
	b.t.Helper()
	run(b, chromedp.Poll[bool](expression, chromedp.WithPollingInterval(20*time.Millisecond)))
}

// refresh waits until the page shows data that it has requested after the call.
func (b *browserTab) refresh() {
	b.t.Helper()
	b.waitUntil("!polling && (window.staleData = shownData, poll(), true)")
	b.waitUntil("!polling && shownData !== staleData")
}

// eval returns the value of a JavaScript expression in the page.
func eval[T any](b *browserTab, expression string) T {
	b.t.Helper()
	return run(b, chromedp.Evaluate[T](expression))
}

func (b *browserTab) text(selector string) string {
	b.t.Helper()
	return eval[string](b, "document.querySelector("+jsString(selector)+").textContent")
}

func (b *browserTab) wantText(selector, want string) {
	b.t.Helper()
	if got := b.text(selector); got != want {
		b.t.Errorf("%s says %q, want %q", selector, got, want)
	}
}

// visible returns the texts of the visible elements that match a selector, separated by "|".
func (b *browserTab) visible(selector string) string {
	b.t.Helper()
	return eval[string](b, "Array.from(document.querySelectorAll("+jsString(selector)+")).filter((e) => e.checkVisibility()).map((e) => e.textContent).join('|')")
}

// click presses the first element that matches a selector, and fails the test if it is hidden.
func (b *browserTab) click(selector string) {
	b.t.Helper()
	if !eval[bool](b, "((e) => e.checkVisibility() && (e.click(), true))(document.querySelector("+jsString(selector)+"))") {
		b.t.Fatalf("%s is hidden", selector)
	}
}

func jsString(text string) string {
	raw, _ := json.Marshal(text)
	return string(raw)
}

// saveScreenshot saves the visible page as a PNG with 256 colours.
func (b *browserTab) saveScreenshot(name string) {
	b.t.Helper()
	full, err := png.Decode(bytes.NewReader(run(b, chromedp.CaptureScreenshot())))
	must(b.t, err)
	count, size := map[color.Color]int{}, full.Bounds()
	for y := range size.Dy() {
		for x := range size.Dx() {
			count[full.At(x, y)]++
		}
	}
	var colours color.Palette // the most frequent colours that differ visibly from each other
	for _, c := range slices.SortedFunc(maps.Keys(count), func(a, b color.Color) int { return count[b] - count[a] }) {
		if len(colours) < 256 && (len(colours) < 16 || differsVisibly(c, colours.Convert(c))) {
			colours = append(colours, c)
		}
	}
	small := image.NewPaletted(size, colours)
	draw.Draw(small, size, full, image.Point{}, draw.Src)
	var text bytes.Buffer
	must(b.t, (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&text, small))
	must(b.t, os.WriteFile(filepath.Join(cmp.Or(*screenshotDir, b.t.TempDir()), name+".png"), text.Bytes(), 0o644)) //nolint:gosec // the picture is public
}

func differsVisibly(a, b color.Color) bool {
	r, g, bl, _ := a.RGBA()
	r2, g2, b2, _ := b.RGBA()
	return max(r, r2)-min(r, r2)+max(g, g2)-min(g, g2)+max(bl, b2)-min(bl, b2) > 12<<8
}

// wantNoErrors fails the test if the browser has logged an error or has sent a request to another
// origin.
func (b *browserTab) wantNoErrors(origin string) {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, message := range b.consoleErrors {
		b.t.Errorf("the browser says: %s", message)
	}
	if len(b.requestedURLs) < 5 {
		b.t.Errorf("only %q were asked for", b.requestedURLs)
	}
	for _, url := range b.requestedURLs {
		if !strings.HasPrefix(url, origin+"/") {
			b.t.Errorf("asked for %s", url)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// serveScene serves a scene below a path prefix, as a reverse proxy would.
func serveScene(t *testing.T, s *nodeScene) (origin, page string) {
	t.Helper()
	routes := s.orthanc.routes()
	routes.Handle("/dicomweb-oauth/", admin.New(s.config()))
	server := httptest.NewServer(http.StripPrefix("/pacs-1", routes))
	t.Cleanup(server.Close)
	return server.URL, server.URL + "/pacs-1/dicomweb-oauth/ui/"
}
