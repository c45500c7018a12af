package proxy

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"io"
	"math/big"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/testkit/certtest"
	"orthanc-oauth/internal/testkit/idptest"
)

// writeClientCertificates creates key.pem, and certificates for that key: ca.pem, good.pem, and three that a server
// which trusts ca.pem rejects. It returns their directory.
func writeClientCertificates(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	key := certtest.NewKey(t)
	template := func(name string, validFor time.Duration, usage ...x509.ExtKeyUsage) *x509.Certificate {
		return &x509.Certificate{
			SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, ExtKeyUsage: usage,
			NotBefore: time.Now().Add(-2 * time.Hour), NotAfter: time.Now().Add(validFor),
		}
	}
	ca := template("CA", time.Hour)
	ca.IsCA = true
	ca.BasicConstraintsValid = true
	for name, pem := range map[string]string{
		"key.pem":         certtest.KeyPEM(t, key),
		"ca.pem":          certtest.SelfSign(t, ca, key),
		"good.pem":        certtest.Sign(t, template("client", time.Hour, x509.ExtKeyUsageClientAuth), key.Public(), ca, key),
		"expired.pem":     certtest.Sign(t, template("client", -time.Hour, x509.ExtKeyUsageClientAuth), key.Public(), ca, key),
		"server-only.pem": certtest.Sign(t, template("client", time.Hour, x509.ExtKeyUsageServerAuth), key.Public(), ca, key),
		"untrusted.pem":   certtest.SelfSign(t, template("client", time.Hour, x509.ExtKeyUsageClientAuth), key),
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(pem), 0o600))
	}
	return dir
}

func withCertificate(dir, name string) TransportConfig {
	return TransportConfig{SkipVerify: true, CertFile: filepath.Join(dir, name), KeyFile: filepath.Join(dir, "key.pem")}
}

// startMutualTLSNginx returns the address of an nginx in front of an archive. It compresses whatever it can.
func startMutualTLSNginx(t *testing.T, dir string, archive http.HandlerFunc) (addr string) {
	t.Helper()
	server := httptest.NewServer(archive)
	t.Cleanup(server.Close)
	return startNginx(t, dir, `
		ssl_certificate server-only.pem; ssl_certificate_key key.pem; ssl_client_certificate ca.pem; ssl_verify_client on;
		gzip on; gzip_min_length 1; gzip_types *; gzip_proxied any; client_max_body_size 0;
		location / { proxy_pass `+server.URL+`; }`)
}

// sendJobUpload sends one image of about this size as Orthanc's job, and returns what the resend engine learns.
func sendJobUpload(r *proxyFixture, observer *recordingObserver, size int) upload.Result {
	file := idptest.Instance{SOP: "1.2.3"}.Encode(size)
	body := fmt.Appendf(nil, "--edge\r\nContent-Type: application/dicom\r\nContent-Length: %d\r\n\r\n%s\r\n--edge--", len(file), file)
	request := r.newRequest(http.MethodPost, "/pacs/studies", bytes.NewReader(body))
	request.Header.Set("Content-Type", multipartType)
	request.Header.Set("Accept-Encoding", "gzip")
	r.do(request)
	<-observer.uploads
	return <-observer.results
}

// wantConnectionBlamed checks that uploads and probes fail with some advice, and that no image is blamed.
func wantConnectionBlamed(t *testing.T, url string, transport TransportConfig, advice string) {
	t.Helper()
	observer := newRecordingObserver(upload.Policy{})
	r := newFixture(t, respondWith(http.StatusOK), observer.install)
	r.setUpstream(url, transport)
	for _, hasStored := range []bool{false, true} {
		if hasStored {
			(*r.proxy.upstreams.Load())["pacs"].tracker.RecordSuccess(true)
		}
		if got := r.proxy.ProbeQuietly(t.Context(), "pacs"); got.Accepted || !strings.Contains(got.Failure.Remedy().Advice, advice) {
			t.Errorf("the probe, with a stored upload %v: %+v", hasStored, got)
		}
	}
	got := sendJobUpload(r, observer, 16)
	if !got.Unavailable || got.Divisible || got.Others == upload.OutcomeRefused || !strings.Contains(got.Advice, advice) {
		t.Errorf("the upload: %+v", got)
	}
	if status := r.proxy.Record("pacs").Archive; !status.Fails() || !strings.Contains(status.Advice, advice) {
		t.Errorf("the status: %+v", status)
	}
}

func TestNginx_ThatRejectsTheConnectionBlamesNoImage(t *testing.T) {
	dir := writeClientCertificates(t)
	addr := startMutualTLSNginx(t, dir, func(http.ResponseWriter, *http.Request) { t.Error("a request has reached the archive") })
	for _, name := range []string{"expired.pem", "server-only.pem", "untrusted.pem"} {
		t.Run(name, func(t *testing.T) {
			wantConnectionBlamed(t, "https://"+addr, withCertificate(dir, name), "certificate in CertificateFile")
		})
	}
	t.Run("no certificate", func(t *testing.T) {
		wantConnectionBlamed(t, "https://"+addr, TransportConfig{SkipVerify: true}, "set CertificateFile")
	})
	t.Run("plain http", func(t *testing.T) {
		wantConnectionBlamed(t, "http://"+addr, TransportConfig{}, "use https in Url")
	})
	t.Run("a response before the end of the upload", func(t *testing.T) {
		observer := newRecordingObserver(upload.Policy{})
		r := newFixture(t, respondWith(http.StatusOK), observer.install)
		r.setUpstream("https://"+addr, withCertificate(dir, "expired.pem"))
		if got := sendJobUpload(r, observer, 32<<20); !got.Unavailable || got.Divisible || got.Others == upload.OutcomeRefused {
			t.Errorf("%+v", got)
		}
	})
}

func TestPlainHTTP_OnAnHTTPSPortBlamesNoImage(t *testing.T) {
	t.Run("Apache", func(t *testing.T) {
		dir := writeClientCertificates(t)
		addr := startApache(t, fmt.Sprintf("SSLEngine on\nSSLCertificateFile %[1]s/server-only.pem\nSSLCertificateKeyFile %[1]s/key.pem\n", dir), "ssl")
		wantConnectionBlamed(t, "http://"+addr, TransportConfig{}, "use https in Url")
	})
	t.Run("like Tomcat", func(t *testing.T) { // The body is that of its class TLSClientHelloExtractor.
		server := httptest.NewServer(readAndRespond(http.StatusBadRequest, "Bad Request\r\nThis combination of host and port requires TLS.\r\n"))
		defer server.Close()
		wantConnectionBlamed(t, server.URL, TransportConfig{}, "use https in Url")
	})
	t.Run("Go", func(t *testing.T) {
		server := httptest.NewTLSServer(respondWith(http.StatusOK))
		defer server.Close()
		r := newFixture(t, respondWith(http.StatusOK))
		r.setUpstream("http://"+server.Listener.Addr().String(), TransportConfig{})
		if got := r.proxy.Probe(t.Context(), "pacs"); got.Accepted || !strings.Contains(got.Failure.Remedy().Advice, "use https in Url") {
			t.Errorf("%+v", got)
		}
	})
}

func TestNginx_PassesOnTheArchivesOwnRefusalOfAnImage(t *testing.T) {
	const page = "<html>\r\n<head><title>400 The SSL certificate error</title></head>"
	for name, body := range map[string]string{
		"no text":                "",
		"a page":                 "<html><head><title>400 Bad Request</title></head><body>invalid DICOM file</body></html>",
		"the words in a text":    "cannot check the signature: 400 The SSL certificate error",
		"the page in JSON":       fmt.Sprintf(`{"error": "cannot fetch the bulk data", "response": %q}`, page),
		"the page in a page":     "<html><head><title>Invalid image</title></head><body>" + page + "</body></html>",
		"another server's words": "invalid BulkDataURI: Client sent an HTTP request to an HTTPS server.",
	} {
		t.Run(name, func(t *testing.T) {
			dir := writeClientCertificates(t)
			addr := startMutualTLSNginx(t, dir, func(w http.ResponseWriter, req *http.Request) {
				io.Copy(io.Discard, req.Body)
				http.Error(w, body, http.StatusBadRequest)
			})
			observer := newRecordingObserver(upload.Policy{})
			r := newFixture(t, respondWith(http.StatusOK), observer.install)
			r.setUpstream("https://"+addr, withCertificate(dir, "good.pem"))
			if got := sendJobUpload(r, observer, 16); got.Unavailable || got.ArchiveFails || !got.Divisible || got.Others != upload.OutcomeRefused {
				t.Errorf("%+v", got)
			}
		})
	}
}
