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

// fixedResponse returns a handler with a fixed response. Headers are written as "Name: value".
func fixedResponse(status int, body string, headers ...string) http.HandlerFunc {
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
	return archiveRespondsIf(func(*http.Request) bool { return true }, fixedResponse(status, body, headers...))
}

// archiveRespondsFirst gives the first request this response. Later requests are served normally.
func archiveRespondsFirst(status int, headers ...string) func(*testEnv) {
	return func(e *testEnv) {
		var responded atomic.Bool
		archiveRespondsIf(func(*http.Request) bool { return !responded.Swap(true) }, fixedResponse(status, "", headers...))(e)
	}
}

// archiveRefusesUploads serves queries normally, and responds to uploads with this status.
func archiveRefusesUploads(status int) func(*testEnv) {
	return archiveRespondsIf(func(r *http.Request) bool { return r.Method == http.MethodPost }, fixedResponse(status, ""))
}

// archiveRequiresHeader responds with 403 to requests without this header, as a gateway does.
func archiveRequiresHeader(header string) func(*testEnv) {
	return archiveRespondsIf(func(r *http.Request) bool { return r.Header.Get(header) == "" }, fixedResponse(http.StatusForbidden, ""))
}

func archiveRespondsIf(matches func(*http.Request) bool, response http.Handler) func(*testEnv) {
	return func(e *testEnv) {
		normal := e.archive
		e.archive = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			if matches(r) {
				response.ServeHTTP(rw, r)
			} else {
				normal.ServeHTTP(rw, r)
			}
		})
	}
}

// archiveRespondsAfter delays every response. The archive sends nothing during the delay.
func archiveRespondsAfter(delay time.Duration) func(*testEnv) {
	return func(e *testEnv) {
		normal := e.archive
		e.archive = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			select {
			case <-time.After(delay):
				normal.ServeHTTP(rw, r)
			case <-r.Context().Done():
			}
		})
	}
}

// archiveTrickles makes the archive send a JSON array slowly. It sends 8 KiB of white space at
// once, then one byte every 100 ms for the given time, and then the closing bracket.
func archiveTrickles(total time.Duration) func(*testEnv) {
	const pause = 100 * time.Millisecond
	return func(e *testEnv) {
		e.archive = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			fixedResponse(http.StatusOK, "["+strings.Repeat(" ", 8<<10))(rw, r)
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
func archiveUsesTLS(e *testEnv) {
	e.archiveServer.Listener = tls.NewListener(e.archiveServer.Listener, must(authority.Server()))
	e.archiveServer.Config.ErrorLog = log.New(io.Discard, "", 0) // Some scenarios refuse the handshake.
}

// providerResponds scripts the provider's first responses.
func providerResponds(responses ...idptest.Response) func(*testEnv) {
	return func(e *testEnv) { e.idp.Script(responses...) }
}

// providerKnowsKey registers the key of keyFiles, and publishes the provider's configuration.
func providerKnowsKey(profile idptest.AssertionProfile, keyIDs ...string) func(*testEnv) {
	return func(e *testEnv) {
		e.useProvider(idptest.Options{Profile: profile}, idptest.Client{Keys: []crypto.PublicKey{privateKey.Public()}, KeyIDs: keyIDs})
		providerPublishesDiscovery(e)
	}
}

// providerPublishesDiscovery lets clients discover the token endpoint.
func providerPublishesDiscovery(e *testEnv) {
	e.idp.Publish(map[string]any{
		"issuer": e.expandPlaceholders("http://{provider}"), "token_endpoint": e.expandPlaceholders("http://{provider}/token"),
		"grant_types_supported":                            []string{"client_credentials"},
		"token_endpoint_auth_signing_alg_values_supported": []string{"RS256", "RS384", "ES384"},
	})
}

// remoteHost is a non-loopback address in the test's network namespace. The proxy scenarios need
// it, because requests to loopback never use a proxy.
const remoteHost = "198.18.0.1"

// proxyHosts counts the proxies, to give each its own loopback address. Concurrent scenarios can
// then listen on the same port.
var proxyHosts atomic.Uint32

// archiveBehindProxy starts a forward proxy on this port of {proxy}. Only the proxy reaches
// the archive, whose address is {remote}.
func archiveBehindProxy(port string) func(*testEnv) {
	return func(e *testEnv) {
		number := proxyHosts.Add(1)
		host := net.IPv4(127, 1, byte(number/100), byte(100+number%100)).String()
		proxy := e.newServer("{proxy}", func(rw http.ResponseWriter, r *http.Request) {
			e.recordStepFact("proxy received %s %s", r.Method, r.URL)
			e.serveArchive(rw, r)
		})
		proxy.Listener.Close()
		proxy.Listener = must(new(net.ListenConfig).Listen(context.Background(), "tcp", net.JoinHostPort(host, port)))
		e.placeholders["{proxy}"] = host
		e.placeholders["{remote}"] = net.JoinHostPort(remoteHost, "9")
	}
}

// archiveIsRemote makes the archive reachable, without a proxy, at {remote}.
func archiveIsRemote(e *testEnv) {
	remote := e.newServer("{remote}", e.serveArchive)
	remote.Listener.Close()
	remote.Listener = must(new(net.ListenConfig).Listen(context.Background(), "tcp", net.JoinHostPort(remoteHost, "0")))
	e.placeholders["{remote}"] = remote.Listener.Addr().String()
}
