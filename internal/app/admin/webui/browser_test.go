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

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/testkit/testenv"
)

var docs = flag.String("page.docs", "", "folder for the pictures of docs/operations")

// browser is a Chromium, and what it has complained about and asked for.
type browser struct {
	t    *testing.T
	open context.Context

	mu    sync.Mutex
	wrong []string
	asked []string
}

// view is how a page is looked at.
type view struct {
	width, height int64
	dark, phone   bool
}

var desk = view{width: 1180, height: 860}

// chromium is the process that all tests have a tab in.
var chromium context.Context

func TestMain(m *testing.M) {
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

// open returns a tab of nobody else's, with its own cookies and passwords.
func open(t *testing.T) *browser {
	t.Helper()
	testenv.Command(t, "chromium")
	must(t, chromedp.Do(chromium)) // starts it
	tab, closeTab := chromedp.NewContext(chromium, chromedp.WithNewBrowserContext())
	t.Cleanup(closeTab)
	b := &browser{t: t, open: tab}
	must(t, chromedp.Listen(tab, b.listen))
	for _, enable := range []cdp.Command[cdp.Empty, cdp.Empty]{log.Enable, runtime.Enable} {
		call(b, enable, cdp.Empty{})
	}
	call(b, network.Enable, network.EnableParams{})
	return b
}

func (b *browser) listen(event any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch e := event.(type) {
	case *log.EventEntryAdded:
		b.wrong = append(b.wrong, e.Entry.Text+" "+e.Entry.URL)
	case *runtime.EventConsoleAPICalled:
		b.wrong = append(b.wrong, fmt.Sprint("console: ", e.Type))
	case *runtime.EventExceptionThrown:
		b.wrong = append(b.wrong, e.ExceptionDetails.Text)
	case *network.EventRequestWillBeSent:
		b.asked = append(b.asked, e.Request.URL)
	}
}

// bounded is for one step in a browser.
func (b *browser) bounded() (context.Context, context.CancelFunc) {
	return context.WithTimeout(b.open, 10*time.Second+testenv.Slack)
}

func call[P any](b *browser, command cdp.Command[P, cdp.Empty], params P) {
	b.t.Helper()
	ctx, cancel := b.bounded()
	defer cancel()
	_, err := chromedp.Call(ctx, command, params)
	must(b.t, err)
}

func run[T any](b *browser, action chromedp.Action[T]) T {
	b.t.Helper()
	ctx, cancel := b.bounded()
	defer cancel()
	value, err := chromedp.Run(ctx, action)
	must(b.t, err)
	return value
}

// look opens a page and waits until it shows something.
func (b *browser) look(at string, v view) {
	b.t.Helper()
	scheme := map[bool]string{false: "light", true: "dark"}[v.dark]
	call(b, emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{Width: v.width, Height: v.height, DeviceScaleFactor: 1, Mobile: v.phone})
	call(b, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}})
	run(b, chromedp.Navigate(at))
	b.until("document.getElementById('about').textContent !== ''")
}

// until waits until an expression is true in the page.
func (b *browser) until(expression string) {
	b.t.Helper()
	run(b, chromedp.Poll[bool](expression, chromedp.WithPollingInterval(20*time.Millisecond)))
}

// eval returns what an expression is in the page.
func eval[T any](b *browser, expression string) T {
	b.t.Helper()
	return run(b, chromedp.Evaluate[T](expression))
}

func (b *browser) text(selector string) string {
	b.t.Helper()
	return eval[string](b, "document.querySelector("+quoted(selector)+").textContent")
}

func quoted(text string) string {
	raw, _ := json.Marshal(text)
	return string(raw)
}

// picture keeps what is to be seen, in 256 colours.
func (b *browser) picture(name string) {
	b.t.Helper()
	full, err := png.Decode(bytes.NewReader(run(b, chromedp.CaptureScreenshot())))
	must(b.t, err)
	count, size := map[color.Color]int{}, full.Bounds()
	for y := range size.Dy() {
		for x := range size.Dx() {
			count[full.At(x, y)]++
		}
	}
	var colours color.Palette // those that there are most of, and are unlike the others
	for _, c := range slices.SortedFunc(maps.Keys(count), func(a, b color.Color) int { return count[b] - count[a] }) {
		if len(colours) < 256 && (len(colours) < 16 || unlike(c, colours.Convert(c))) {
			colours = append(colours, c)
		}
	}
	small := image.NewPaletted(size, colours)
	draw.Draw(small, size, full, image.Point{}, draw.Src)
	var text bytes.Buffer
	must(b.t, (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&text, small))
	must(b.t, os.WriteFile(filepath.Join(cmp.Or(*docs, b.t.TempDir()), name+".png"), text.Bytes(), 0o644)) //nolint:gosec // for everybody
}

func unlike(a, b color.Color) bool {
	r, g, bl, _ := a.RGBA()
	r2, g2, b2, _ := b.RGBA()
	return max(r, r2)-min(r, r2)+max(g, g2)-min(g, g2)+max(bl, b2)-min(bl, b2) > 12<<8
}

// clean fails the test where the browser has complained, or asked elsewhere.
func (b *browser) clean(origin string) {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, complaint := range b.wrong {
		b.t.Errorf("the browser says: %s", complaint)
	}
	if len(b.asked) < 5 {
		b.t.Errorf("only %q were asked for", b.asked)
	}
	for _, url := range b.asked {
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

// serve runs a scene behind a path, as a proxy would.
func serve(t *testing.T, s *scene) (origin, page string) {
	t.Helper()
	server := httptest.NewServer(http.StripPrefix("/pacs-1", admin.New(s.config())))
	t.Cleanup(server.Close)
	return server.URL, server.URL + "/pacs-1/dicomweb-oauth/ui/"
}
