package behaviour

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/testkit/idptest"
)

// This file has the archives and providers that scenarios choose with setUp.

// All runs use the same keys, so that thumbprints are the same in all transcripts.
var (
	authority      = must(idptest.NewCA())
	privateKey     = must(rsa.GenerateKey(rand.Reader, 2048))
	privateKeyPEM  = encodePEM("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(privateKey)))
	keyCertificate = &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: clientID},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
	}
	keyCertificatePEM = encodePEM("CERTIFICATE", must(x509.CreateCertificate(rand.Reader, keyCertificate, keyCertificate, privateKey.Public(), privateKey)))

	keyFiles = map[string]string{"key.pem": privateKeyPEM, "certificate.pem": keyCertificatePEM}
	caFiles  = map[string]string{"ca.pem": string(authority.PEM())}
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func encodePEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// respond returns a handler with a fixed response. Headers are written as "Name: value".
func respond(status int, body string, headers ...string) http.HandlerFunc {
	return func(rw http.ResponseWriter, _ *http.Request) {
		rw.Header().Set("Content-Type", "application/dicom+json")
		for _, header := range headers {
			name, value, _ := strings.Cut(header, ": ")
			rw.Header().Set(name, value)
		}
		rw.WriteHeader(status)
		io.WriteString(rw, body)
	}
}

// archiveResponds gives every request the same response.
func archiveResponds(status int, body string, headers ...string) func(*testEnv) {
	return archiveRespondsIf(func(*http.Request) bool { return true }, respond(status, body, headers...))
}

// archiveRespondsFirst gives the first request this response. Later requests are served normally.
func archiveRespondsFirst(status int, headers ...string) func(*testEnv) {
	return func(w *testEnv) {
		var responded atomic.Bool
		archiveRespondsIf(func(*http.Request) bool { return !responded.Swap(true) }, respond(status, "", headers...))(w)
	}
}

// archiveRefusesUploads serves queries normally, and responds to uploads with this status.
func archiveRefusesUploads(status int) func(*testEnv) {
	return archiveRespondsIf(func(r *http.Request) bool { return r.Method == http.MethodPost }, respond(status, ""))
}

// archiveRequiresHeader responds with 403 to requests without this header, as a gateway does.
func archiveRequiresHeader(header string) func(*testEnv) {
	return archiveRespondsIf(func(r *http.Request) bool { return r.Header.Get(header) == "" }, respond(http.StatusForbidden, ""))
}

func archiveRespondsIf(matches func(*http.Request) bool, response http.Handler) func(*testEnv) {
	return func(w *testEnv) {
		normal := w.archive
		w.archive = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			if matches(r) {
				response.ServeHTTP(rw, r)
			} else {
				normal.ServeHTTP(rw, r)
			}
		})
	}
}

// archiveIsSilent delays every response.
func archiveIsSilent(delay time.Duration) func(*testEnv) {
	return func(w *testEnv) {
		normal := w.archive
		w.archive = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			select {
			case <-time.After(delay):
				normal.ServeHTTP(rw, r)
			case <-r.Context().Done():
			}
		})
	}
}

// archiveTrickles sends one byte of its response ten times a second, for the given time.
func archiveTrickles(total time.Duration) func(*testEnv) {
	const pause = 100 * time.Millisecond
	return func(w *testEnv) {
		w.archive = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			respond(http.StatusOK, "["+strings.Repeat(" ", 8<<10))(rw, r)
			for range total / pause {
				io.WriteString(rw, " ")
				http.NewResponseController(rw).Flush()
				time.Sleep(pause)
			}
			io.WriteString(rw, "]")
		})
	}
}

// archiveUsesTLS gives the archive a certificate from the authority in caFiles.
func archiveUsesTLS(w *testEnv) {
	w.archiveServer.Listener = tls.NewListener(w.archiveServer.Listener, must(authority.Server()))
	w.archiveServer.Config.ErrorLog = log.New(io.Discard, "", 0) // Some scenarios refuse the handshake.
}

// providerResponds scripts the provider's first responses.
func providerResponds(responses ...idptest.Response) func(*testEnv) {
	return func(w *testEnv) { w.idp.Script(responses...) }
}

// providerKnowsKey registers the key of keyFiles, and publishes the provider's configuration.
func providerKnowsKey(profile idptest.AssertionProfile, keyIDs ...string) func(*testEnv) {
	return func(w *testEnv) {
		w.useProvider(idptest.Options{Profile: profile}, idptest.Client{Keys: []crypto.PublicKey{privateKey.Public()}, KeyIDs: keyIDs})
		providerPublishes(w)
	}
}

// providerPublishes lets clients discover the token endpoint.
func providerPublishes(w *testEnv) {
	w.idp.Publish(map[string]any{
		"issuer": w.expand("http://{provider}"), "token_endpoint": w.expand("http://{provider}/token"),
		"grant_types_supported":                            []string{"client_credentials"},
		"token_endpoint_auth_signing_alg_values_supported": []string{"RS256", "RS384", "ES384"},
	})
}

// remoteHost is an address of the test's own network that is not loopback. Requests to
// loopback never use a proxy.
const remoteHost = "198.18.0.1"

// proxyHosts numbers the proxies. Each has its own address, so that all can use one port.
var proxyHosts atomic.Uint32

// archiveBehindProxy starts a forward proxy on this port of {proxy}. Only the proxy reaches
// the archive, whose address is {remote}.
func archiveBehindProxy(port string) func(*testEnv) {
	return func(w *testEnv) {
		number := proxyHosts.Add(1)
		host := net.IPv4(127, 1, byte(number/100), byte(100+number%100)).String()
		proxy := w.newServer("{proxy}", func(rw http.ResponseWriter, r *http.Request) {
			w.recordStepFact("proxy received %s %s", r.Method, r.URL)
			w.serveArchive(rw, r)
		})
		proxy.Listener.Close()
		proxy.Listener = must(new(net.ListenConfig).Listen(context.Background(), "tcp", net.JoinHostPort(host, port)))
		w.placeholders["{proxy}"] = host
		w.placeholders["{remote}"] = net.JoinHostPort(remoteHost, "9")
	}
}

// archiveIsRemote makes the archive reachable, without a proxy, at {remote}.
func archiveIsRemote(w *testEnv) {
	remote := w.newServer("{remote}", w.serveArchive)
	remote.Listener.Close()
	remote.Listener = must(new(net.ListenConfig).Listen(context.Background(), "tcp", net.JoinHostPort(remoteHost, "0")))
	w.placeholders["{remote}"] = remote.Listener.Addr().String()
}
