package aws

import (
	"bytes"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/tokens/provider"
)

func TestCheckURL(t *testing.T) {
	const id = "/datastore/0123456789abcdef0123456789abcdef"
	for _, c := range []struct{ url, region, want string }{
		{"https://dicom-medical-imaging.eu-west-1.amazonaws.com" + id + "/", "", "eu-west-1"},
		{"https://dicom-medical-imaging.us-east-1.amazonaws.com" + id, "us-east-1", "us-east-1"},
		{"https://vpce-1.example.com" + id, "us-east-1", "us-east-1"},
		{"https://vpce-1.example.com" + id, "", "names no region"},
		{"https://dicom-medical-imaging.eu-west-1.amazonaws.com" + id, "us-east-1", "remove Region"},
		{"https://dicom-medical-imaging.eu-west-1.amazonaws.com" + id, "Ireland", "as eu-west-1 is"},
		{"https://medical-imaging.eu-west-1.amazonaws.com" + id, "", "another API"},
		{"https://runtime-medical-imaging.eu-west-1.amazonaws.com" + id, "", "another API"},
		{"https://dicom-medical-imaging.eu-west-1.amazonaws.com/", "", "name a data store"},
		{"http://dicom-medical-imaging.eu-west-1.amazonaws.com" + id, "", "https only"},
	} {
		u, _ := url.Parse(c.url)
		got, err := CheckURL(u, c.region)
		if got != c.want && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s, %s: %q, %v; want %q", c.url, c.region, got, err, c.want)
		}
	}
}

func FuzzParseSessionResponse(f *testing.F) {
	f.Add([]byte(`{"AccessKeyId":"A","SecretAccessKey":"B","Token":"C","Expiration":"2030-01-01T00:00:00Z"}`))
	f.Add([]byte(`{"AccessKeyId":"A","SecretAccessKey":"B","SessionToken":"C","Expiration":1.9E9}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		r, _, err := parseSessionResponse(provider.Answer{Body: body, At: time.Unix(1.8e9, 0)}, 0)
		if err != nil {
			return
		}
		if s, ok := unpackSession(Scheme + " " + r.AccessToken.Reveal()); !ok || r.Lifetime <= 0 {
			t.Errorf("%+v came back, life %v", s, r.Lifetime)
		}
	})
}

func FuzzProfile(f *testing.F) {
	f.Add([]byte("[a]\naws_access_key_id=A\naws_secret_access_key = B"), "a")
	f.Fuzz(func(t *testing.T, content []byte, name string) {
		if s, err := parseProfile(content, name); err == nil && s.validate() != nil {
			t.Errorf("took %+v", s)
		}
	})
}

func FuzzCanonicalizeURL(f *testing.F) {
	f.Add("/a//b%2fc/", "x=1,2&&y&z=%zz+")
	f.Fuzz(func(t *testing.T, path, query string) {
		plain, err := url.PathUnescape(path)
		if err != nil || !strings.HasPrefix(path, "/") {
			return
		}
		u := url.URL{Scheme: "https", Host: "h", Path: plain, RawPath: path, RawQuery: query}
		canonicalizeURL(&u)
		once := u.RequestURI()
		canonicalizeURL(&u)
		if parsed, err := url.ParseRequestURI(once); err != nil || u.RequestURI() != once || parsed.RequestURI() != once || strings.Contains(once, "//") {
			t.Errorf("%q?%q became %q, then %q (%v)", path, query, once, u.RequestURI(), err)
		}
	})
}

func FuzzAWSErrorType(f *testing.F) {
	f.Add([]byte(`{"__type":"a#ExpiredTokenException"}`), "")
	f.Add([]byte(`<html>`), "InvalidSignatureException:http://x")
	f.Fuzz(func(t *testing.T, body []byte, header string) {
		resp := &http.Response{StatusCode: 403, Header: http.Header{"X-Amzn-Errortype": {header}}, Body: io.NopCloser(bytes.NewReader(body))}
		if first, second := awsErrorType(resp), awsErrorType(resp); first != second {
			t.Errorf("%q became %q", first, second)
		}
		if left, _ := io.ReadAll(resp.Body); !bytes.Equal(left, body) {
			t.Errorf("%q became %q", body, left)
		}
	})
}
