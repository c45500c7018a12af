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

// machineRows are conditions of the machine that the product runs on, and of its network path to
// the archive.
var machineRows = []comparisonRow{
	{name: "archive closes kept connections after 5 s", run: sendRepeatedly(4, 5*time.Second, closeIfIdle)},
	{name: "archive closes each connection without announcing it", run: sendRepeatedly(30, time.Millisecond, respondAndClose(statusOK+typeJSON+storedBody))},
	{name: "archive is 5 s behind the provider as a token is renewed", run: sendDuringRenewal},
	{name: "SIGTERM during an upload", run: stopDuringUpload},
	{name: "CA bundle renewed at run time", run: updateCABundle},
	{name: "HttpsCACertificates relative to the configuration", run: useRelativeCAFile},
	{name: "nobody reads the log", run: blockLogPipe},
	{name: "first DNS server is down, for the archive", run: resolveArchive},
	{name: "first DNS server is down, for the provider", run: resolveProvider},
	{name: "first DNS server is down, for peers", run: resolvePeers},
	{name: "first DNS server is down, for Redis", run: resolveRedis},
	{name: "provider answers 503 once, with a Retry-After of an hour", run: recoverFromProvider503},
	{name: "archive with an IPv6 address", run: withoutProxy("::1")},
	{name: "HTTP_PROXY, which curl does not read", run: withoutProxy(remoteAddr, "HTTP_PROXY=http://127.0.0.1:1")},
	{name: "NO_PROXY with a network", run: withoutProxy(remoteAddr, "http_proxy=http://127.0.0.1:1", "NO_PROXY=example.org, 198.18.0.0/15")},
	{name: "proxy user with a domain", run: throughProxy(`HTTPS_PROXY=http://DOMAIN\svc:pw@%s`, `DOMAIN\svc:pw`, "")},
	{name: "proxy password with a hash", run: throughProxy("HTTPS_PROXY=http://svc:p#w@%s", "svc:p#w", ""), wantError: invalidProxyPattern},
	{name: "proxy password with a blank", run: throughProxy("HTTPS_PROXY=http://svc:p w@%s", "svc:p w", ""), wantError: invalidProxyPattern},
	{name: "proxy password with an encoded hash", run: throughProxy("https_proxy=http://svc:p%%23w@%s", "svc:p#w", "")},
	{name: "proxy without a scheme", run: throughProxy("HTTPS_PROXY=%s", "", "")},
	{name: "proxy in ALL_PROXY", run: throughProxy("ALL_PROXY=http://%s", "", "")},
	{name: "proxy that answers CONNECT with a Content-Length", run: throughProxy("HTTPS_PROXY=http://%s/", "", "Content-Length: 0\r\n")}, // ruby/webrick#87
}

// invalidProxyPattern matches the required explanation for a proxy setting that curl cannot parse
// either.
const invalidProxyPattern = "https_proxy.*(encode|%2|cannot be read|not an address|not a URL|invalid)"

// singleServerSection returns a section with one server, named archive.
func (tr *testRig) singleServerSection(url string) map[string]any {
	return tr.oauthSection(map[string]string{"archive": url}, nil)
}

// compareWithOwnSidecar compares curl with a sidecar that is started for this row. Both get env.
func (tr *testRig) compareWithOwnSidecar(t *testing.T, url string, env ...string) (alone, product clientResult) {
	node := tr.startSidecar(t, filepath.Base(t.Name()), tr.binary, tr.singleServerSection(url), env...)
	return tr.requestByCurl(t, url, false, env...), tr.requestThroughSidecar(t, node, "archive", false)
}

// withoutProxy returns a row with an archive on host that must be reached without a proxy.
func withoutProxy(host string, env ...string) func(*testing.T, *testRig) (alone, product clientResult) {
	return func(t *testing.T, rig *testRig) (alone, product clientResult) {
		return rig.compareWithOwnSidecar(t, "http://"+startArchive(t, host, goodArchive, nil), env...)
	}
}

// throughProxy returns a row with an https archive that only a proxy reaches. variable is the
// environment setting that names the proxy, with %s in place of the proxy's address.
func throughProxy(variable, login, header string) func(*testing.T, *testRig) (alone, product clientResult) {
	return func(t *testing.T, rig *testRig) (alone, product clientResult) {
		const elsewhere = "198.18.0.9"
		conf, err := rig.ca.Server(elsewhere)
		must(t, err)
		proxy := startArchive(t, "127.0.0.1", connectProxy(login, header, startArchive(t, "127.0.0.1", goodArchive, conf)), nil)
		return rig.compareWithOwnSidecar(t, "https://"+elsewhere, fmt.Sprintf(variable, proxy), "SSL_CERT_FILE="+rig.caFile)
	}
}

// sendRepeatedly returns a row that sends the study several times and stops at the product's first
// failure.
func sendRepeatedly(times int, pause time.Duration, b archiveBehaviour) func(*testing.T, *testRig) (alone, product clientResult) {
	return func(t *testing.T, rig *testRig) (alone, product clientResult) {
		url := startArchiveURL(t, b)
		node, next := rig.startSidecar(t, filepath.Base(t.Name()), rig.binary, rig.singleServerSection(url)), time.Tick(pause)
		for range times {
			if alone, product = rig.requestByCurl(t, url, false), rig.requestThroughSidecar(t, node, "archive", false); !product.delivered {
				break
			}
			<-next
		}
		return alone, product
	}
}

// closeIfIdle closes a connection that has been idle for about 5 s, as Node.js does
// (server.keepAliveTimeout). It simulates the worst case: the connection closes just as the next
// request arrives.
func closeIfIdle(x *rawExchange) {
	if x.idle > 4500*time.Millisecond {
		x.close()
		return
	}
	goodArchive(x)
}

// sendDuringRenewal keeps sending the study while a 20 s token is renewed. The archive accepts a
// new token only after 5 s.
func sendDuringRenewal(t *testing.T, rig *testRig) (alone, product clientResult) {
	idp := idptest.New(idptest.Options{Lifetime: 20 * time.Second, Clients: []idptest.Client{{ID: "orthanc", Secrets: []string{secret}}}})
	provider, err := idptest.Listen(idp, idptest.ServerOptions{})
	must(t, err)
	t.Cleanup(provider.Close)
	var mu sync.Mutex
	first := make(map[string]time.Time) // when each token was first seen
	url := startArchiveURL(t, respondIf(func(x *rawExchange) bool {
		token, carries := strings.CutPrefix(x.Header.Get("Authorization"), "Bearer ")
		mu.Lock()
		defer mu.Unlock()
		if _, known := first[token]; !known && carries {
			first[token] = time.Now()
		}
		return carries && len(first) > 1 && time.Since(first[token]) < 5*time.Second
	}, "HTTP/1.1 401 Unauthorized\r\nWWW-Authenticate: Bearer error=\"invalid_token\"\r\n"+emptyBody))
	section := rig.oauthSection(map[string]string{"archive": url}, map[string]any{"TokenEndpoint": provider.URL + "/token"})
	node, next := rig.startSidecar(t, filepath.Base(t.Name()), rig.binary, section), time.Tick(time.Second/2)
	for range 2 * 20 {
		if alone, product = rig.requestByCurl(t, url, false), rig.requestThroughSidecar(t, node, "archive", false); !product.delivered {
			break
		}
		<-next
	}
	if product.delivered && idp.Counts().Granted < 2 {
		t.Error("no token was renewed")
	}
	return alone, product
}

// stopDuringUpload stops a sidecar while the archive needs another 2 s for an upload.
func stopDuringUpload(t *testing.T, rig *testRig) (alone, product clientResult) {
	arrived := make(chan struct{}, 2)
	url := startArchiveURL(t, func(x *rawExchange) {
		x.drainBody()
		arrived <- struct{}{}
		time.Sleep(2 * time.Second)
		goodArchive(x)
	})
	alone = rig.requestByCurl(t, url, false)
	<-arrived
	node := rig.startSidecar(t, "stopped", rig.binary, rig.singleServerSection(url))
	go func() {
		<-arrived
		_ = node.Signal(syscall.SIGTERM)
	}()
	return alone, rig.requestThroughSidecar(t, node, "archive", false)
}

// updateCABundle adds the archive's CA to the machine's bundle while the sidecar runs, as
// update-ca-certificates does.
func updateCABundle(t *testing.T, rig *testRig) (alone, product clientResult) {
	old, err := idptest.NewCA()
	must(t, err)
	conf, err := rig.ca.Server()
	must(t, err)
	url := "https://" + startArchive(t, "127.0.0.1", goodArchive, conf)
	bundle := "SSL_CERT_FILE=" + rig.writeFile(t, "bundle.pem", string(old.PEM()))
	node := rig.startSidecar(t, "bundle", rig.binary, rig.singleServerSection(url), bundle)
	if rig.requestThroughSidecar(t, node, "archive", false).delivered {
		t.Error("delivered before the CA was there")
	}
	rig.writeFile(t, "bundle.pem", string(old.PEM())+string(rig.ca.PEM()))
	alone = rig.requestByCurl(t, url, false, bundle)
	_ = proctest.Eventually(t.Context(), 20*time.Second, func(context.Context) error { // the last result is checked by failureReason
		if product = rig.requestThroughSidecar(t, node, "archive", false); !product.delivered {
			return errors.New(product.text)
		}
		product.explanation = "" // Drop the failures that were recorded before the sidecar read the new bundle.
		return nil
	})
	return alone, product
}

// useRelativeCAFile names the CA file by a relative path. Orthanc resolves it against the
// configuration's folder, which differs from the working directory.
func useRelativeCAFile(t *testing.T, rig *testRig) (alone, product clientResult) {
	conf, err := rig.ca.Server()
	must(t, err)
	rig.writeFile(t, "etc/ca.pem", string(rig.ca.PEM()))
	urls := map[string]string{"archive": "https://" + startArchive(t, "127.0.0.1", goodArchive, conf)}
	o := rig.startOrthanc(t, "etc/orthanc", urls, urls, map[string]any{"HttpsCACertificates": "ca.pem"})
	return rig.requestByOrthanc(t, o, "own-archive", false), rig.requestByOrthanc(t, o, "archive", false)
}

// blockLogPipe makes the sidecar log to a pipe that is never read, and makes it log more than the
// pipe holds.
func blockLogPipe(t *testing.T, rig *testRig) (alone, product clientResult) {
	const size = 4 << 10 // the smallest size that Linux allows
	path := filepath.Join(rig.Dir(), "unread")
	must(t, syscall.Mkfifo(path, 0o600))
	pipe, err := os.OpenFile(path, os.O_RDWR, 0)
	must(t, err)
	defer func() { _ = pipe.Close() }()
	_, err = unix.FcntlInt(pipe.Fd(), unix.F_SETPIPE_SZ, size)
	must(t, err)
	script := rig.writeFile(t, "unread.sh", fmt.Sprintf("#!/bin/sh\nexec '%s' \"$@\" >'%s' 2>&1\n", rig.binary, path))
	must(t, os.Chmod(script, 0o700))
	url, failingURL := startArchiveURL(t, goodArchive), startArchiveURL(t, respondWith("HTTP/1.1 500 Internal Server Error\r\n"+emptyBody))
	node := rig.startSidecar(t, "unread", script, rig.oauthSection(map[string]string{"archive": url, "gone": failingURL}, nil))
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	_ = exec.CommandContext(ctx, "curl", "-s", "-o", "/dev/null", "-u", user+":"+password, node.Data.Base+"/gone/studies?limit=[1-50]").Run() // each request is logged
	// The 50 log lines exceed the pipe's size. The pipe need not be completely full, because a line
	// is written only if all of it fits. So check only that the log has reached the pipe.
	if held, err := unix.IoctlGetInt(int(pipe.Fd()), unix.TIOCINQ); err != nil || held == 0 {
		return clientResult{text: "the log is empty"}, clientResult{}
	}
	return rig.requestByCurl(t, url, false), rig.requestThroughSidecar(t, node, "archive", false)
}

// recoverFromProvider503 simulates a load balancer that answers the first token request with 503
// and a Retry-After of one hour. The provider recovers right away. An operator then calls the test
// route, which must end the backoff.
func recoverFromProvider503(t *testing.T, rig *testRig) (alone, product clientResult) {
	const grant = `{"access_token":"granted","token_type":"Bearer","expires_in":3600}`
	provider := startArchive(t, "127.0.0.1", func(x *rawExchange) {
		x.drainBody()
		if x.nth == 1 {
			x.write("HTTP/1.1 503 Service Unavailable\r\nRetry-After: 3600\r\n" + typeHTML + emptyBody)
			return
		}
		x.write(fmt.Sprintf("%sContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", statusOK, len(grant), grant))
	}, nil)
	url := startArchiveURL(t, goodArchive)
	endpoint := map[string]any{"TokenEndpoint": "http://" + provider + "/token"}
	node := rig.startSidecar(t, "paused", rig.binary, rig.oauthSection(map[string]string{"archive": url}, endpoint))
	for _, works := range []bool{false, true} {
		if _, err := node.Do(t.Context(), http.MethodPost, "/dicomweb-oauth/servers/archive/test", "", nil); (err == nil) != works {
			t.Errorf("test by hand: %v, want success: %v", err, works)
		}
	}
	return rig.requestByCurl(t, url, false), rig.requestThroughSidecar(t, node, "archive", false)
}
