package proxy

import (
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"
)

// large is more than is kept of an upload.
const large = 39 << 20

// stow sends an upload, of unknown length as Orthanc does or not, and returns how it
// was answered and after how long.
func (r *rig) stow(known bool) (status int, took time.Duration) {
	r.t.Helper()
	body := newPattern(large)
	req := r.request(http.MethodPost, "/pacs/studies", io.NopCloser(body))
	if known {
		req.ContentLength = large
	}
	start := time.Now()
	resp, got := r.do(req)
	took = time.Since(start)
	if resp.StatusCode == http.StatusOK {
		want(r.t, "size and sum", got, fmt.Sprintf("%d %x", large, body.sum.Sum32()))
	}
	return resp.StatusCode, took
}

// guard is an Apache that lets one token through to the archive.
func guard(r *rig, token string) (url string) {
	r.t.Helper()
	return "http://" + apache(r.t, `
SetEnvIf Authorization "^Bearer `+token+`$" taken
<Location />
	AuthType Basic
	AuthName archive
	AuthBasicProvider file
	AuthUserFile none
	<RequireAny>
		Require env taken
		Require valid-user
	</RequireAny>
	ProxyPass `+r.remote.URL+`/
</Location>`, "setenvif", "authn_core", "authn_file", "auth_basic", "authz_user", "proxy", "proxy_http")
}

// Apache reads a whole body before it says 401, unless it is asked first.
func TestExpect_ApacheRefusesBeforeTheFirstByte(t *testing.T) {
	for _, known := range []bool{true, false} {
		r := newRig(t, size)
		r.aim(guard(r, "token-2"), TransportConfig{})
		r.manners().ask.Store(!known) // as the test below has it
		status, _ := r.stow(known)
		want(t, "status", status, http.StatusOK)
		r.counts(1, "replays_total", "pacs", "accepted")
	}
}

func TestExpect_UploadOfUnknownLengthShowsThatAServerDrains(t *testing.T) {
	r := newRig(t, size)
	r.aim(guard(r, "token-2"), TransportConfig{})
	for _, wanted := range []int{http.StatusBadGateway, http.StatusOK} {
		status, _ := r.stow(false)
		want(t, "status", status, wanted)
		want(t, "known", r.manners().ask.Load(), true)
	}
}

func (r *rig) manners() *manners { return (*r.proxy.upstreams.Load())["pacs"].manners }

// deaf stores uploads and never says a word before their end.
func deaf(t *testing.T, asked *int) http.HandlerFunc {
	return func(w http.ResponseWriter, req *http.Request) {
		if req.Header.Get("Expect") != "" {
			*asked++
		}
		conn, buf, err := http.NewResponseController(w).Hijack() // net/http would say 100 for it
		must(t, err)
		defer conn.Close()
		sum := newChecksum()
		_, err = io.CopyN(sum, buf, req.ContentLength)
		must(t, err)
		answer := fmt.Sprintf("%d %x", req.ContentLength, sum.Sum32())
		fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s", len(answer), answer)
	}
}

func TestExpect_ServerThatIgnoresItIsAskedEveryTenMinutes(t *testing.T) {
	asked := 0
	inBubble(t, deaf(t, &asked), 0, func(t *testing.T, r *rig) {
		for range 2 {
			_, first := r.stow(true)
			_, second := r.stow(true)
			want(t, "the first waits no longer for it", first-second, expectWait)
			time.Sleep(deafFor + time.Second)
		}
		want(t, "asked", asked, 2)
	})
}

func TestExpect_ServerThatDoesNotTakeItGetsTheUpload(t *testing.T) {
	asked := 0
	r := newRig(t, func(w http.ResponseWriter, req *http.Request) {
		if req.Header.Get("Expect") != "" {
			asked++
			w.WriteHeader(http.StatusExpectationFailed)
			return
		}
		size(w, req)
	})
	for range 2 {
		status, _ := r.stow(true)
		want(t, "status", status, http.StatusOK)
	}
	want(t, "asked", asked, 1)
}
