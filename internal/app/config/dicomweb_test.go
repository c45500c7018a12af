package config

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/testenv"
)

func TestServers_AcceptOrthancDICOMwebServerKeys(t *testing.T) {
	cfg := mustParse(t, withServer(`"HasDelete": true, "ChunkedTransfers": false, "Timeout": 60, "TokenVerifySSL": false, "LegacyTLS": true,
		"HttpHeaders": {"Ocp-Apim-Subscription-Key": "canary-key-of-the-api", "X-Empty": ""}, `, ``), Options{})
	s := cfg.Servers[0]
	if !*s.DICOMweb.HasDelete || *s.DICOMweb.ChunkedTransfers || s.DICOMweb.HasWadoRsUniversalTransferSyntax != nil {
		t.Errorf("%+v", s.DICOMweb)
	}
	if s.Timeout != time.Minute || s.VerifySSL.Skip || !s.TokenVerifySSL.Skip || !s.LegacyTLS {
		t.Errorf("%+v", s)
	}
	if s.Headers.Values()["Ocp-Apim-Subscription-Key"] != "canary-key-of-the-api" {
		t.Error("the header is lost")
	}
	redacted, err := json.Marshal(cfg.Redacted())
	if err != nil {
		t.Fatal(err)
	}
	all := string(redacted) + fmt.Sprintf("%+v %#v %s", cfg, s.Headers, warningsOf(cfg))
	if strings.Contains(all, "canary-key") {
		t.Errorf("a header's value is shown: %s", all)
	}
	if !strings.Contains(warningsOf(cfg), "LegacyTLS: outdated TLS is allowed") {
		t.Errorf("no warning about LegacyTLS: %s", warningsOf(cfg))
	}
}

func TestServers_TokenVerifySSLDefaultsToVerifySSL(t *testing.T) {
	for keys, want := range map[string]bool{
		`"VerifySSL": false, `: true, `"VerifySSL": false, "TokenVerifySSL": true, `: false, ``: false,
	} {
		if s := mustParse(t, withServer(keys, ``), Options{}).Servers[0]; s.TokenVerifySSL.Skip != want {
			t.Errorf("%s: %+v", keys, s.TokenVerifySSL)
		}
	}
}

func TestServers_NamesWithBlanks(t *testing.T) {
	if s := mustParse(t, withSection(`"Servers": {"my pacs 2": {`+minimalServer+`}}`), Options{}).Servers[0]; s.Name != "my pacs 2" {
		t.Errorf("%q", s.Name)
	}
	for _, name := range []string{" pacs", "pacs ", " ", `a\tb`, `a\u00a0b`} {
		if _, err := Parse([]byte(withSection(`"Servers": {"`+name+`": {`+minimalServer+`}}`)), Options{}); err == nil || !strings.Contains(err.Error(), "a space at either end") {
			t.Errorf("%q: %v", name, err)
		}
	}
}

func TestServers_RefuseReservedHeadersAndInvalidValues(t *testing.T) {
	for keys, want := range map[string]string{
		`"HttpHeaders": {"authorization": "canary"}, `:     "HttpHeaders.authorization: this header is reserved for the access token",
		`"HttpHeaders": {"Host": "canary"}, `:              "HttpHeaders.Host: this header is set automatically",
		`"HttpHeaders": {"Content-Length": "canary"}, `:    "this header is set automatically",
		`"HttpHeaders": {"X y": "canary"}, `:               "header names that consist of",
		`"HttpHeaders": {"": "canary"}, `:                  "header names that consist of",
		`"HttpHeaders": {"X-Y": "canary\r\nHost: evil"}, `: "contains a control character",
		`"HttpHeaders": {"X-Y": true}, `:                   "a string",
		`"Timeout": 0, `:                                   "an integer from 1 to 604800",
		`"HasDelete": "yes", `:                             "true or false",
		`"CertificateKeyFile": "/none", `:                  "CertificateFile: is missing",
		`"CertificateFile": "/none", `:                     "CertificateFile: ",
	} {
		_, err := Parse([]byte(withServer(keys, ``)), Options{})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "canary") {
			t.Errorf("%s: got %v, want %s", keys, err, want)
		}
	}
}

func TestServers_ClientCertificateIsChecked(t *testing.T) {
	testenv.RequireCommand(t, "openssl")
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "openssl", strings.Fields(
		"req -x509 -newkey rsa:2048 -keyout key.pem -out cert.pem -days 2 -subj /CN=client -passout pass:canary-word")...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	files := fmt.Sprintf(`"CertificateFile": "cert.pem", "CertificateKeyFile": %q, `, filepath.Join(dir, "key.pem"))
	opts := Options{SourcePaths: []string{dir}}
	s := mustParse(t, withServer(files+`"CertificateKeyPassword": "canary-word", `, ``), opts).Servers[0]
	if s.Certificate.CertFile != filepath.Join(dir, "cert.pem") {
		t.Errorf("%+v", s.Certificate)
	}
	if password, err := s.Certificate.LoadPassword(); err != nil || password != "canary-word" {
		t.Errorf("%v", err)
	}
	for keys, want := range map[string]string{"": "CertificateKeyPassword is missing", `"CertificateKeyPassword": "canary-wrong", `: "cannot be decrypted"} {
		_, err := Parse([]byte(withServer(files+keys, ``)), opts)
		if err == nil || !strings.Contains(err.Error(), "CertificateKeyFile: file ") || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "canary") {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
