//go:build chaos

package alone

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// machine are conditions of the machine that the product runs on, and of its way to the
// archive.
var machine = []row{
	{name: "archive closes kept connections after 5 s", run: repeated(4, 5*time.Second, closesUnused)},
	{name: "archive closes each connection without a word", run: repeated(30, time.Millisecond, closes(ok+kind+rest))},
	{name: "archive is 5 s behind the provider as a token is renewed", run: renewed},
	{name: "SIGTERM during an upload", run: stopped},
	{name: "CA bundle renewed at run time", run: renewedBundle},
	{name: "HttpsCACertificates relative to the configuration", run: relativeBundle},
	{name: "nobody reads the log", run: unreadLog},
	{name: "first DNS server is down, for the archive", run: namedArchive},
	{name: "first DNS server is down, for the provider", run: namedProvider},
	{name: "first DNS server is down, for peers", run: namedPeers},
	{name: "first DNS server is down, for Redis", run: namedRedis},
	{name: "503 page in the provider's place, for an hour as it says", run: pausedProvider},
	{name: "archive with an IPv6 address", run: direct("::1")},
	{name: "HTTP_PROXY, which curl does not read", run: direct(remote, "HTTP_PROXY=http://127.0.0.1:1")},
	{name: "NO_PROXY with a network", run: direct(remote, "http_proxy=http://127.0.0.1:1", "NO_PROXY=example.org, 198.18.0.0/15")},
	{name: "proxy user with a domain", run: proxied(`HTTPS_PROXY=http://DOMAIN\svc:pw@%s`, `DOMAIN\svc:pw`, "")},
	{name: "proxy password with a hash", run: proxied("HTTPS_PROXY=http://svc:p#w@%s", "svc:p#w", ""), says: notAnAddress},
	{name: "proxy password with a blank", run: proxied("HTTPS_PROXY=http://svc:p w@%s", "svc:p w", ""), says: notAnAddress},
	{name: "proxy password with an encoded hash", run: proxied("https_proxy=http://svc:p%%23w@%s", "svc:p#w", "")},
	{name: "proxy without a scheme", run: proxied("HTTPS_PROXY=%s", "", "")},
	{name: "proxy in ALL_PROXY", run: proxied("ALL_PROXY=http://%s", "", "")},
	{name: "proxy that gives a tunnel a length", run: proxied("HTTPS_PROXY=http://%s/", "", "Content-Length: 0\r\n")}, // ruby/webrick#87
}

// notAnAddress is what there is to say of a proxy that curl does not understand either.
const notAnAddress = "https_proxy.*(encode|%2|cannot be read|not an address|not a URL|invalid)"

// only is a section with one server, named archive.
func (s *stand) only(url string) map[string]any {
	return s.section(map[string]string{"archive": url}, nil)
}

// aside compares curl with a sidecar that the row has for itself, both with env.
func (s *stand) aside(t *testing.T, url string, env ...string) (alone, product result) {
	node := s.sidecar(t, filepath.Base(t.Name()), s.binary, s.only(url), env...)
	return s.curl(t, url, false, env...), s.through(t, node, "archive", false)
}

// direct has an archive that is reached without a proxy.
func direct(host string, env ...string) func(*testing.T, *stand) (alone, product result) {
	return func(t *testing.T, s *stand) (alone, product result) {
		return s.aside(t, "http://"+listen(t, host, good, nil), env...)
	}
}

// proxied has an https archive that only a proxy reaches. Variable is how the machine names
// the proxy.
func proxied(variable, login, header string) func(*testing.T, *stand) (alone, product result) {
	return func(t *testing.T, s *stand) (alone, product result) {
		const elsewhere = "198.18.0.9"
		conf, err := s.ca.Server(elsewhere)
		must(t, err)
		proxy := listen(t, "127.0.0.1", tunnel(login, header, listen(t, "127.0.0.1", good, conf)), nil)
		return s.aside(t, "https://"+elsewhere, fmt.Sprintf(variable, proxy), "SSL_CERT_FILE="+s.caFile)
	}
}

// repeated sends the study several times, until the product does not deliver it.
func repeated(times int, pause time.Duration, b behaviour) func(*testing.T, *stand) (alone, product result) {
	return func(t *testing.T, s *stand) (alone, product result) {
		url := base(t, b)
		node, next := s.sidecar(t, filepath.Base(t.Name()), s.binary, s.only(url)), time.Tick(pause)
		for range times {
			if alone, product = s.curl(t, url, false), s.through(t, node, "archive", false); !product.delivered {
				break
			}
			<-next
		}
		return alone, product
	}
}

// closesUnused closes a connection that was not used for 5 s, as Node.js does
// (server.keepAliveTimeout). Here that always crosses the next request.
func closesUnused(x *exchange) {
	if x.idle > 4500*time.Millisecond {
		x.close()
		return
	}
	good(x)
}

// renewed sends the study again and again while a token of 20 s is renewed, to an archive that
// takes a new token only after 5 s.
func renewed(t *testing.T, s *stand) (alone, product result) {
	idp := idptest.New(idptest.Options{Lifetime: 20 * time.Second, Clients: []idptest.Client{{ID: "orthanc", Secrets: []string{secret}}}})
	provider, err := idptest.Listen(idp, idptest.ServerOptions{})
	must(t, err)
	t.Cleanup(provider.Close)
	var mu sync.Mutex
	first := make(map[string]time.Time) // when each token came
	url := base(t, except(func(x *exchange) bool {
		token, carries := strings.CutPrefix(x.Header.Get("Authorization"), "Bearer ")
		mu.Lock()
		defer mu.Unlock()
		if _, known := first[token]; !known && carries {
			first[token] = time.Now()
		}
		return carries && len(first) > 1 && time.Since(first[token]) < 5*time.Second
	}, "HTTP/1.1 401 Unauthorized\r\nWWW-Authenticate: Bearer error=\"invalid_token\"\r\n"+empty))
	section := s.section(map[string]string{"archive": url}, map[string]any{"TokenEndpoint": provider.URL + "/token"})
	node, next := s.sidecar(t, filepath.Base(t.Name()), s.binary, section), time.Tick(time.Second/2)
	for range 2 * 20 {
		if alone, product = s.curl(t, url, false), s.through(t, node, "archive", false); !product.delivered {
			break
		}
		<-next
	}
	if product.delivered && idp.Counts().Granted < 2 {
		t.Error("no token was renewed")
	}
	return alone, product
}

// stopped ends a sidecar while the archive needs 2 s more for an upload.
func stopped(t *testing.T, s *stand) (alone, product result) {
	arrived := make(chan struct{}, 2)
	url := base(t, func(x *exchange) {
		x.read()
		arrived <- struct{}{}
		time.Sleep(2 * time.Second)
		good(x)
	})
	alone = s.curl(t, url, false)
	<-arrived
	node := s.sidecar(t, "stopped", s.binary, s.only(url))
	go func() {
		<-arrived
		_ = node.Signal(syscall.SIGTERM)
	}()
	return alone, s.through(t, node, "archive", false)
}

// renewedBundle adds the archive's CA to the machine's bundle while the sidecar runs, as
// update-ca-certificates does.
func renewedBundle(t *testing.T, s *stand) (alone, product result) {
	old, err := idptest.NewCA()
	must(t, err)
	conf, err := s.ca.Server()
	must(t, err)
	url := "https://" + listen(t, "127.0.0.1", good, conf)
	bundle := "SSL_CERT_FILE=" + s.write(t, "bundle.pem", string(old.PEM()))
	node := s.sidecar(t, "bundle", s.binary, s.only(url), bundle)
	if s.through(t, node, "archive", false).delivered {
		t.Error("delivered before the CA was there")
	}
	s.write(t, "bundle.pem", string(old.PEM())+string(s.ca.PEM()))
	alone = s.curl(t, url, false, bundle)
	_ = proctest.Eventually(t.Context(), 20*time.Second, func(context.Context) error { // the judge sees the last result
		if product = s.through(t, node, "archive", false); !product.delivered {
			return errors.New(product.text)
		}
		product.words = "" // about the failures before
		return nil
	})
	return alone, product
}

// relativeBundle names the CA's file as Orthanc reads it: relative to the configuration,
// which is in another folder than the process.
func relativeBundle(t *testing.T, s *stand) (alone, product result) {
	conf, err := s.ca.Server()
	must(t, err)
	s.write(t, "etc/ca.pem", string(s.ca.PEM()))
	urls := map[string]string{"archive": "https://" + listen(t, "127.0.0.1", good, conf)}
	o := s.orthanc(t, "etc/orthanc", urls, urls, map[string]any{"HttpsCACertificates": "ca.pem"})
	return s.byOrthanc(t, o, "own-archive", false), s.byOrthanc(t, o, "archive", false)
}

// unreadLog has the sidecar write to a pipe that nobody reads, and log more than it holds.
func unreadLog(t *testing.T, s *stand) (alone, product result) {
	const size = 4 << 10 // the least that Linux takes
	path := filepath.Join(s.Dir(), "unread")
	must(t, syscall.Mkfifo(path, 0o600))
	pipe, err := os.OpenFile(path, os.O_RDWR, 0)
	must(t, err)
	defer func() { _ = pipe.Close() }()
	_, err = unix.FcntlInt(pipe.Fd(), unix.F_SETPIPE_SZ, size)
	must(t, err)
	script := s.write(t, "unread.sh", fmt.Sprintf("#!/bin/sh\nexec '%s' \"$@\" >'%s' 2>&1\n", s.binary, path))
	must(t, os.Chmod(script, 0o700))
	url, gone := base(t, good), base(t, answers("HTTP/1.1 500 Internal Server Error\r\n"+empty))
	node := s.sidecar(t, "unread", script, s.section(map[string]string{"archive": url, "gone": gone}, nil))
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	_ = exec.CommandContext(ctx, "curl", "-s", "-o", "/dev/null", "-u", user+":"+password, node.Data.Base+"/gone/studies?limit=[1-50]").Run() // each is logged
	// 50 lines are more than fits. How full the pipe is says nothing: a short write waits until
	// all of it has room.
	if held, err := unix.IoctlGetInt(int(pipe.Fd()), unix.TIOCINQ); err != nil || held == 0 {
		return result{text: "the log is empty"}, result{}
	}
	return s.curl(t, url, false), s.through(t, node, "archive", false)
}

// pausedProvider has a load balancer answer the first token request. The provider is well by
// then, and an operator who knows that has a test made.
func pausedProvider(t *testing.T, s *stand) (alone, product result) {
	const grant = `{"access_token":"granted","token_type":"Bearer","expires_in":3600}`
	provider := listen(t, "127.0.0.1", func(x *exchange) {
		x.read()
		if x.nth == 1 {
			x.say("HTTP/1.1 503 Service Unavailable\r\nRetry-After: 3600\r\n" + html + empty)
			return
		}
		x.say(fmt.Sprintf("%sContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", ok, len(grant), grant))
	}, nil)
	url := base(t, good)
	endpoint := map[string]any{"TokenEndpoint": "http://" + provider + "/token"}
	node := s.sidecar(t, "paused", s.binary, s.section(map[string]string{"archive": url}, endpoint))
	for _, works := range []bool{false, true} {
		if _, err := node.Do(t.Context(), http.MethodPost, "/dicomweb-oauth/servers/archive/test", "", nil); (err == nil) != works {
			t.Errorf("test by hand: %v, want success: %v", err, works)
		}
	}
	return s.curl(t, url, false), s.through(t, node, "archive", false)
}
