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
