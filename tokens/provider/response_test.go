package provider

import (
	"bytes"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/netx/netutil"
)

func unsignedJWT(claims string) string {
	enc := base64.RawURLEncoding.EncodeToString
	return enc([]byte(`{"alg":"none"}`)) + "." + enc([]byte(claims)) + ".c2ln"
}

func TestParse_Lifetime(t *testing.T) {
	for _, c := range []struct {
		name, expiresIn, token string
		want                   time.Duration
		assumed                bool
	}{
		{"number", `3600`, "t", time.Hour, false},
		{"string", `"3600"`, "t", time.Hour, false},
		{"padded string", `" 60 "`, "t", time.Minute, false},
		{"fraction", `3599.9`, "t", 3599 * time.Second, false},
		{"fraction as string", `"59.5"`, "t", 59 * time.Second, false},
		{"exponent", `3.6e3`, "t", time.Hour, false},
		{"one second", `1`, "t", time.Second, false},
		{"missing", ``, "t", DefaultAssumedLifetime, true},
		{"null", `null`, "t", DefaultAssumedLifetime, true},
		{"zero", `0`, "t", DefaultAssumedLifetime, true},
		{"below one", `0.4`, "t", DefaultAssumedLifetime, true},
		{"negative", `-5`, "t", DefaultAssumedLifetime, true},
		{"absurd", `1e30`, "t", DefaultAssumedLifetime, true},
		{"too large for a float", `1e999`, "t", DefaultAssumedLifetime, true},
		{"a timestamp", `1767225600`, "t", DefaultAssumedLifetime, true},
		{"no number", `"soon"`, "t", DefaultAssumedLifetime, true},
		{"not a number", `"NaN"`, "t", DefaultAssumedLifetime, true},
		{"infinite", `"Inf"`, "t", DefaultAssumedLifetime, true},
		{"object", `{"s":1}`, "t", DefaultAssumedLifetime, true},
		{"bool", `true`, "t", DefaultAssumedLifetime, true},
		{"above a day", `604800`, "t", MaxLifetime, false},
		{"jwt", `null`, unsignedJWT(`{"iat":1000,"exp":1900}`), 15 * time.Minute, false},
		{"jwt and a number", `60`, unsignedJWT(`{"iat":1000,"exp":1900}`), time.Minute, false},
		{"jwt without iat", `null`, unsignedJWT(`{"exp":1900}`), DefaultAssumedLifetime, true},
		{"jwt with exp before iat", `null`, unsignedJWT(`{"iat":1900,"exp":1000}`), DefaultAssumedLifetime, true},
		{"malformed jwt", `null`, unsignedJWT(`[]`), DefaultAssumedLifetime, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			field := ""
			if c.expiresIn != "" {
				field = `,"expires_in":` + c.expiresIn
			}
			r, err := parseTokenResponse([]byte(`{"access_token":"`+c.token+`"`+field+`}`), time.Time{}, DefaultAssumedLifetime)
			if err != nil {
				t.Fatal(err)
			}
			if r.Lifetime != c.want || r.Assumed != c.assumed {
				t.Errorf("lifetime %v assumed %v, want %v %v", r.Lifetime, r.Assumed, c.want, c.assumed)
			}
		})
	}
}

func TestParse_Accepts(t *testing.T) {
	for name, body := range map[string]string{
		"lower case type":  `{"access_token":"tok","token_type":"bearer","expires_in":60}`,
		"upper case type":  `{"access_token":"tok","token_type":"BEARER"}`,
		"no type":          `{"access_token":"tok"}`,
		"null type":        `{"access_token":"tok","token_type":null}`,
		"null scope":       `{"access_token":"tok","scope":null}`,
		"scope as array":   `{"access_token":"tok","scope":["a"],"unknown":{"x":[1]}}`,
		"whitespace":       " \r\n\t" + `{"access_token":"tok"}` + "\n",
		"null error":       `{"access_token":"tok","error":null}`,
		"reserved symbols": `{"access_token":"tok"}`,
	} {
		t.Run(name, func(t *testing.T) {
			r, err := parseTokenResponse([]byte(body), time.Time{}, DefaultAssumedLifetime)
			if err != nil {
				t.Fatal(err)
			}
			if r.AccessToken.Reveal() != "tok" || r.Scheme != "Bearer" {
				t.Errorf("token %q scheme %q", r.AccessToken.Reveal(), r.Scheme)
			}
		})
	}
}

func TestParse_Refuses(t *testing.T) {
	for _, c := range []struct {
		name, body string
		code       Code
		pause      time.Duration
	}{
		{"html", `<html>canary</html>`, CodeResponse, badResponseBackoff},
		{"empty", ``, CodeResponse, badResponseBackoff},
		{"null", `null`, CodeResponse, badResponseBackoff},
		{"array", `[{"access_token":"canary"}]`, CodeResponse, badResponseBackoff},
		{"cut off", `{"access_token":"canary"`, CodeResponse, badResponseBackoff},
		{"trailing text", `{"access_token":"canary"} canary`, CodeResponse, badResponseBackoff},
		{"no token", `{"expires_in":60}`, CodeResponse, badResponseBackoff},
		{"empty token", `{"access_token":""}`, CodeResponse, badResponseBackoff},
		{"token is a number", `{"access_token":5}`, CodeResponse, badResponseBackoff},
		{"line break", `{"access_token":"canary\r\nX-Evil: 1"}`, CodeValidation, badResponseBackoff},
		{"space", `{"access_token":"canary canary"}`, CodeValidation, badResponseBackoff},
		{"nul", `{"access_token":"canary\u0000"}`, CodeValidation, badResponseBackoff},
		{"not ascii", `{"access_token":"canary\u00e9"}`, CodeValidation, badResponseBackoff},
		{"too long", `{"access_token":"canary` + strings.Repeat("x", maxToken) + `"}`, CodeValidation, badResponseBackoff},
		{"mac", `{"access_token":"canary","token_type":"mac"}`, CodeResponse, badResponseBackoff},
		{"dpop", `{"access_token":"canary","token_type":"DPoP"}`, CodeResponse, badResponseBackoff},
		{"unknown type", `{"access_token":"canary","token_type":"canary"}`, CodeResponse, badResponseBackoff},
		{"type is a number", `{"access_token":"canary","token_type":1}`, CodeResponse, badResponseBackoff},
		{"error with status 200", `{"error":"invalid_client","error_description":"canary"}`, CodeCredentials, configErrorBackoff},
		{"other error with status 200", `{"error":"invalid_grant"}`, CodeAcquisition, configErrorBackoff},
		{"unknown error with status 200", `{"error":"canary"}`, CodeResponse, badResponseBackoff},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := parseTokenResponse([]byte(c.body), time.Time{}, DefaultAssumedLifetime)
			if err == nil {
				t.Fatal("accepted")
			}
			if err.Code != c.code || err.RetryAfter != c.pause {
				t.Errorf("%s after %v, want %s after %v", err.Code, err.RetryAfter, c.code, c.pause)
			}
			if strings.Contains(fmt.Sprintf("%+v", err), "canary") {
				t.Errorf("the error reveals the body: %v", err)
			}
		})
	}
}

func TestReadBody_RefusesMoreThanItsBound(t *testing.T) {
	if _, err := readBody(strings.NewReader(strings.Repeat("x", maxBody+1))); !errors.Is(err, errTooLarge) {
		t.Errorf("got %v", err)
	}
	if b, err := readBody(strings.NewReader(strings.Repeat("x", maxBody))); err != nil || len(b) != maxBody {
		t.Errorf("got %d bytes, %v", len(b), err)
	}
}

// An intermediary compresses the response although the request did not ask for it.
func TestFetch_AcceptsCompressedResponses(t *testing.T) {
	compress := func(to func(io.Writer) io.WriteCloser, text string) string {
		var b bytes.Buffer
		w := to(&b)
		io.WriteString(w, text)
		w.Close()
		return b.String()
	}
	zipped := func(w io.Writer) io.WriteCloser { return gzip.NewWriter(w) }
	for _, c := range []struct {
		name, encoding string
		to             func(io.Writer) io.WriteCloser
	}{
		{"gzip", "gzip", zipped},
		{"gzip without Content-Encoding", "", zipped},
		{"zlib", "deflate", func(w io.Writer) io.WriteCloser { return zlib.NewWriter(w) }},
		{"deflate", "deflate", func(w io.Writer) io.WriteCloser { f, _ := flate.NewWriter(w, 6); return f }},
		{"plain body labelled gzip", "gzip", nil},
		{"plain body labelled deflate", "deflate", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			fetch := func(status int, text string) (Response, error) {
				if c.to != nil {
					text = compress(c.to, text)
				}
				header := http.Header{"Content-Type": {jsonType}, "Content-Encoding": {c.encoding}}
				return newTestClient(t, Config{TokenEndpoint: "https://idp.example", AuthStyle: AuthPost, Transport: fixedResponder(status, header, text)}).Fetch(t.Context())
			}
			if r, err := fetch(200, `{"access_token":"granted","expires_in":60}`); err != nil || r.AccessToken.Reveal() != "granted" {
				t.Errorf("granted: %v", err)
			}
			_, err := fetch(401, oauthErrorBody("invalid_client", "no such client"))
			if e, ok := errors.AsType[*Error](err); !ok || e.Words.Description != "no such client" {
				t.Errorf("refused: %v", err)
			}
			if c.to == nil {
				return
			}
			_, err = fetch(200, strings.Repeat(" ", maxBody+1))
			if !errors.Is(err, errTooLarge) {
				t.Errorf("oversized after decompression: %v", err)
			}
		})
	}
}

func TestRetryAfter(t *testing.T) {
	const date = "Mon, 23 Nov 2026 10:00:00 GMT" // the result must not depend on this machine's clock
	for _, c := range []struct {
		value, date string
		want        time.Duration
	}{
		{"60", "", time.Minute},
		{" 7 ", "", 7 * time.Second},
		{"0", "", 0},
		{"-1", "", 0},
		{"86400", "", 24 * time.Hour},
		{"99999999999999999999", "", 0},
		{"Mon, 23 Nov 2026 10:01:30 GMT", date, 90 * time.Second},
		{"Mon, 23 Nov 2026 09:00:00 GMT", date, 0},
		{"Tue, 24 Nov 2026 10:00:00 GMT", date, 24 * time.Hour},
		{"soon", date, 0},
		{"", date, 0},
	} {
		h := http.Header{"Retry-After": {c.value}, "Date": {c.date}}
		if got := netutil.RetryAfter(h); got != c.want {
			t.Errorf("%q with date %q: %v, want %v", c.value, c.date, got, c.want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		`{"access_token":"tok","token_type":"Bearer","expires_in":3600}`,
		`{"access_token":"tok","expires_in":"3599.5","scope":null}`,
		`{"access_token":"` + unsignedJWT(`{"iat":1,"exp":3e3}`) + `","expires_in":null}`,
		`{"access_token":"a\r\nb","expires_in":1e30}`,
		`{"error":"invalid_client","error_description":"x"}`,
		`<html></html>`, ``, `null`, `[]`, `{"access_token":{}}`, `{"expires_in":-1,"access_token":"é"}`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		r, err := parseTokenResponse(body, time.Time{}, DefaultAssumedLifetime)
		if err != nil {
			if err.Code == "" || err.RetryAfter <= 0 {
				t.Fatalf("refusal without code or pause: %#v", err)
			}
			return
		}
		if token := r.AccessToken.Reveal(); token == "" || len(token) > maxToken || !isValidInHeader(token) {
			t.Fatalf("token %q", token)
		}
		if r.Lifetime < time.Second || r.Lifetime > MaxLifetime || r.Lifetime%time.Second != 0 {
			t.Fatalf("lifetime %v", r.Lifetime)
		}
	})
}

// Auth0 and Okta state the end of a rate limit in their own headers.
func TestErrorFromResponse_UsesRateLimitResetHeaders(t *testing.T) {
	const date = "Wed, 01 Jul 2026 12:00:00 GMT" // 1782907200
	for _, c := range []struct {
		status      int
		name, value string
		want        time.Duration
	}{
		{429, "X-RateLimit-Reset", "1782907230", 30 * time.Second},
		{429, "X-Rate-Limit-Reset", "1782907230", 30 * time.Second},
		{429, "X-RateLimit-Reset", "1782993600", time.Minute}, // tomorrow
		{429, "X-RateLimit-Reset", "1782907100", 0},           // past
		{429, "X-RateLimit-Reset", "30", 0},                   // not a timestamp
		{429, "Retry-After", "90", 90 * time.Second},
		{401, "X-RateLimit-Reset", "1782907210", configErrorBackoff}, // Auth0 sends it with every response
	} {
		h := http.Header{"Date": {date}}
		h.Set(c.name, c.value)
		if e := errorFromResponse(&http.Response{StatusCode: c.status, Header: h}, new(errorResponse), new(url.URL)); e.RetryAfter != c.want {
			t.Errorf("%d, %s: %s: %v, want %v", c.status, c.name, c.value, e.RetryAfter, c.want)
		}
	}
}

// Anything that is unmistakably a bearer token is accepted, with a warning.
func TestFetch_AcceptsNonStandardTokenResponsesWithAWarning(t *testing.T) {
	for _, c := range []struct {
		name     string
		status   int
		body     string
		warnings []string
	}{
		{"standard response", 200, grantBody, nil},
		{"201", 201, grantBody, []string{warnStatus}},
		{"202", 202, grantBody, []string{warnStatus}},
		{"203", 203, grantBody, []string{warnStatus}},
		{"BearerToken", 200, `{"access_token":"tok","token_type":"BearerToken","expires_in":3600}`, []string{warnType}},
		{"bearer_token", 200, `{"access_token":"tok","token_type":"bearer_token","expires_in":3600}`, []string{warnType}},
		{"Bearer with blanks", 200, `{"access_token":"tok","token_type":" Bearer ","expires_in":3600}`, []string{warnType}},
		{"OAuth2 Bearer", 200, `{"access_token":"tok","token_type":"OAuth2-Bearer","expires_in":3600}`, []string{warnType}},
		{"JWT", 200, `{"access_token":"tok","token_type":"JWT","expires_in":3600}`, []string{warnType}},
		{"of a token exchange", 200, `{"access_token":"tok","token_type":"urn:ietf:params:oauth:token-type:access_token","expires_in":3600}`, []string{warnType}},
		{"all at once", 201, "\xef\xbb\xbf" + `{"access_token":"tok","token_type":"Bearer Token","expires_in":"3600"}`, []string{warnType, warnStatus}},
	} {
		t.Run(c.name, func(t *testing.T) {
			var log bytes.Buffer
			cc := newTestClient(t, Config{TokenEndpoint: "https://idp.example", AuthStyle: AuthPost, Transport: fixedResponder(c.status, nil, c.body)})
			r, err := NewResilient(cc, ResilienceConfig{Server: "pacs", Log: slog.New(slog.NewTextHandler(&log, nil))})
			if err != nil {
				t.Fatal(err)
			}
			for range budgetBurst {
				got, err := r.Fetch(t.Context())
				if err != nil || got.AccessToken.Reveal() != "tok" || got.Scheme != "Bearer" || got.Lifetime != time.Hour || !slices.Equal(got.Warnings, c.warnings) {
					t.Fatalf("%+v, %v", got, err)
				}
			}
			if n := strings.Count(log.String(), "level=WARN"); n != len(c.warnings) || n > 0 && !strings.Contains(log.String(), "server=pacs") {
				t.Errorf("logged %d times, want each of %d once:\n%s", n, len(c.warnings), log.String())
			}
		})
	}
}

func TestFetch_RequiresABearerTokenAndASuccessStatus(t *testing.T) {
	for _, c := range []struct {
		status int
		body   string
	}{
		{400, grantBody},
		{302, grantBody},
		{500, grantBody},
		{404, grantBody},
		{201, `{}`},
		{201, ``},
		{204, ``},
		{200, `{"access_token":"t","token_type":"DPoP"}`},
		{200, `{"access_token":"t","token_type":"MAC"}`},
		{200, `{"access_token":"t","token_type":"pop"}`},
		{200, `{"access_token":"t","token_type":"N_A"}`},
		{200, `{"access_token":"t","token_type":"not bearer"}`},
		{200, `{"access_token":"t","token_type":"Basic"}`},
	} {
		c2 := newTestClient(t, Config{TokenEndpoint: "https://idp.example", AuthStyle: AuthPost, Transport: fixedResponder(c.status, nil, c.body)})
		if r, err := c2.Fetch(t.Context()); err == nil {
			t.Errorf("%d %s: accepted as %+v", c.status, c.body, r)
		}
	}
}

// Managed identity endpoints state when a token expires instead of how long it lives.
func TestFetch_ReadsAbsoluteExpiryTimes(t *testing.T) {
	// The provider's clock and this machine's need not agree.
	at := time.Date(2031, 5, 6, 7, 8, 9, 0, time.UTC)
	in := func(d time.Duration) int64 { return at.Add(d).Unix() }
	ofJWT := func(expiresOn string, issued, end int64) string { // of two fields with the same name, the later one counts
		return fmt.Sprintf(`"access_token":%q,"expires_on":%s`, unsignedJWT(fmt.Sprintf(`{"iat":%d,"exp":%d}`, issued, end)), expiresOn)
	}
	for _, c := range []struct {
		name, fields string
		want         time.Duration
		assumed      bool
	}{
		{"both, as strings", fmt.Sprintf(`"expires_in":"3599","expires_on":"%d"`, in(time.Hour)), 3599 * time.Second, false},
		{"Entra ID's first version", fmt.Sprintf(`"expires_in":"3599","ext_expires_in":"7200","expires_on":"%d","not_before":"%d"`, in(time.Hour), in(0)), 3599 * time.Second, false},
		{"App Service", fmt.Sprintf(`"expires_on":"%d"`, in(time.Hour)), time.Hour, false},
		{"a number", fmt.Sprintf(`"expires_on":%d`, in(90*time.Second)), 90 * time.Second, false},
		{"milliseconds", fmt.Sprintf(`"expires_on":%d`, at.Add(time.Hour).UnixMilli()), time.Hour, false},
		{"a fraction", fmt.Sprintf(`"expires_on":%d.5`, in(time.Hour)), time.Hour, false},
		{"App Service, words", `"expires_on":"05/06/2031 08:08:09 AM +00:00"`, time.Hour, false},
		{"App Service, one digit", `"expires_on":"5/6/2031 8:08:09 AM +00:00"`, time.Hour, false},
		{"App Service on Linux", `"expires_on":"05/06/2031 08:08:09 +00:00"`, time.Hour, false},
		{"without a zone", `"expires_on":"05/06/2031 08:08:09"`, time.Hour, false},
		{"year first", `"expires_on":"2031-05-06 08:08:09"`, time.Hour, false},
		{"repeated by IMDS", fmt.Sprintf(`"expires_in":"86399","expires_on":"%d"`, in(time.Hour)), time.Hour, false},
		{"repeated in its last second", fmt.Sprintf(`"expires_in":"86399","expires_on":"%d"`, in(0)), time.Second, false},
		{"expired during the response", fmt.Sprintf(`"expires_on":"%d"`, in(-time.Second)), time.Second, false},
		{"past, in a zone that it does not name", `"expires_in":3600,"expires_at":"2031-05-06 03:08:09"`, time.Hour, false},
		{"unreadable, of a JWT", ofJWT(`"soon"`, in(-23*time.Hour), in(time.Hour)), time.Hour, false},
		{"of a JWT that is issued later, by a wrong clock", ofJWT(`null`, in(10*time.Hour), in(11*time.Hour)), time.Hour, false},
		{"of a JWT without iat", `"access_token":"` + unsignedJWT(fmt.Sprintf(`{"exp":%d}`, in(time.Hour))) + `"`, time.Hour, false},
		{"RFC 3339", `"expires_on":"2031-05-06T08:08:09Z"`, time.Hour, false},
		{"expires_at", `"expires_at":"2031-05-06T10:08:09+02:00"`, time.Hour, false},
		{"null beside it", fmt.Sprintf(`"expires_in":null,"expires_on":"%d"`, in(time.Hour)), time.Hour, false},
		{"zero beside it", fmt.Sprintf(`"expires_in":0,"expires_on":%d`, in(time.Hour)), time.Hour, false},
		{"a week", fmt.Sprintf(`"expires_on":%d`, in(7*24*time.Hour)), MaxLifetime, false},
		{"past", fmt.Sprintf(`"expires_on":%d`, in(-time.Hour)), DefaultAssumedLifetime, true},
		{"a duration", `"expires_on":3600`, DefaultAssumedLifetime, true},
		{"absurd", `"expires_on":1e30`, DefaultAssumedLifetime, true},
		{"too large for a float", `"expires_on":1e999`, DefaultAssumedLifetime, true},
		{"soon", `"expires_on":"soon"`, DefaultAssumedLifetime, true},
		{"null", `"expires_on":null`, DefaultAssumedLifetime, true},
		{"object", `"expires_on":{}`, DefaultAssumedLifetime, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			header := http.Header{"Date": {at.Format(http.TimeFormat)}}
			cc := newTestClient(t, Config{TokenEndpoint: "https://idp.example", AuthStyle: AuthPost, Transport: fixedResponder(200, header, `{"access_token":"tok",`+c.fields+`}`)})
			r, err := cc.Fetch(t.Context())
			if err != nil || r.Lifetime != c.want || r.Assumed != c.assumed {
				t.Errorf("%v assumed %v, want %v %v; %v", r.Lifetime, r.Assumed, c.want, c.assumed, err)
			}
		})
	}
	// Without a Date header, this machine's clock is used.
	body := fmt.Sprintf(`{"access_token":"tok","expires_on":"%d"}`, time.Now().Add(time.Hour).Unix())
	r, err := newTestClient(t, Config{TokenEndpoint: "https://idp.example", AuthStyle: AuthPost, Transport: fixedResponder(200, nil, body)}).Fetch(t.Context())
	if err != nil || r.Assumed || r.Lifetime < 59*time.Minute || r.Lifetime > time.Hour {
		t.Errorf("%+v, %v", r, err)
	}
}

func TestFetch_NamesTheTokenSizeLimit(t *testing.T) {
	body := `{"access_token":"` + strings.Repeat("x", maxToken+1) + `"}`
	e := mustFailFetch(t, newTestClient(t, Config{TokenEndpoint: "https://idp.example", AuthStyle: AuthPost, Transport: fixedResponder(200, nil, body)}))
	if !strings.Contains(e.Error(), "has 65537 bytes, which exceeds the limit of 65536 bytes") || !strings.Contains(e.Hint, "claims") {
		t.Errorf("%v, hint %q", e, e.Hint)
	}
}

func TestLimitToJWTExpiry_NeedsBothClocks(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	const stated, noDate = time.Hour, time.Duration(1)
	for name, c := range map[string]struct {
		left, dateOffset, localOffset, want time.Duration
		age                                 string
	}{
		"a fresh response":               {left: stated, want: stated},
		"a cached response":              {left: time.Minute, want: time.Minute},
		"a longer-lived JWT":             {left: 2 * stated, want: stated},
		"our clock is ahead":             {left: stated, localOffset: 59 * time.Minute, want: stated},
		"the provider's Date is ahead":   {left: stated, dateOffset: 59 * time.Minute, want: stated},
		"cached, and our clock is ahead": {left: time.Minute, localOffset: stated, want: time.Minute},
		"cached, and one clock is late":  {left: time.Minute, dateOffset: -time.Minute, want: 2 * time.Minute},
		"no Date":                        {left: time.Minute, dateOffset: noDate, want: stated},
		"exp has passed":                 {left: -time.Minute, want: stated},
		"the first Date and Age":         {left: time.Minute, dateOffset: -59 * time.Minute, age: "3540", want: time.Minute},
		"a list as Age":                  {left: time.Minute, dateOffset: -59 * time.Minute, age: "3540, 0", want: time.Minute},
		"Age, and our clock is ahead":    {left: time.Minute, dateOffset: -59 * time.Minute, age: "3540", localOffset: stated, want: time.Minute},
		"Age with a current Date":        {left: 10 * time.Minute, age: "300", want: 10 * time.Minute},
		"a huge Age":                     {left: stated, age: "99999999999999999999", want: stated},
		"a negative Age":                 {left: time.Minute, age: "-600", want: time.Minute},
		"a malformed Age":                {left: time.Minute, dateOffset: -time.Minute, age: "soon", want: 2 * time.Minute},
		"Age without Date":               {left: time.Minute, dateOffset: noDate, age: "3540", want: stated},
	} {
		header := http.Header{"Age": {c.age}}
		if c.dateOffset != noDate {
			header.Set("Date", now.Add(c.dateOffset).UTC().Format(http.TimeFormat))
		}
		token := unsignedJWT(fmt.Sprintf(`{"exp":%d}`, now.Add(c.left).Unix()))
		if got := limitToJWTExpiry(stated, token, header, now.Add(c.localOffset)); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestFetch_CachedResponseEndsWithItsJWT(t *testing.T) {
	for token, isLimited := range map[string]bool{unsignedJWT(fmt.Sprintf(`{"exp":%d}`, time.Now().Unix()+600)): true, unsignedJWT(`{}`): false, "opaque": false} {
		client := startEndpoint(t, AuthPost, func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"access_token":%q,"expires_in":3600}`, token)
		})
		r, err := client.Fetch(t.Context())
		if err != nil || isLimited && r.Lifetime > 10*time.Minute || !isLimited && r.Lifetime != time.Hour {
			t.Errorf("%s: lifetime %v, error %v", token, r.Lifetime, err)
		}
	}
}

// An HTTP cache repeats a response 50 minutes after the provider has issued a token for an hour.
func TestFetch_AddsAgeToTheDateOfACachedResponse(t *testing.T) {
	issuedAt := time.Now().Add(-50 * time.Minute)
	expiresAt := issuedAt.Add(time.Hour).Unix()
	jwt := unsignedJWT(fmt.Sprintf(`{"iat":%d,"exp":%d}`, issuedAt.Unix(), expiresAt))
	for name, body := range map[string]string{
		"exp and expires_in": fmt.Sprintf(`{"access_token":%q,"expires_in":3600}`, jwt),
		"only exp":           fmt.Sprintf(`{"access_token":%q}`, jwt),
		"expires_on":         fmt.Sprintf(`{"access_token":"opaque","expires_in":3600,"expires_on":%d}`, expiresAt),
	} {
		client := startEndpoint(t, AuthPost, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Date", issuedAt.UTC().Format(http.TimeFormat))
			w.Header().Set("Age", "3000")
			fmt.Fprint(w, body)
		})
		if r, err := client.Fetch(t.Context()); err != nil || r.Lifetime != 10*time.Minute {
			t.Errorf("%s: lifetime %v, error %v", name, r.Lifetime, err)
		}
	}
}

func TestProviderClock_IsNotSetBackByACachedResponse(t *testing.T) {
	sent := time.Now()
	var clock providerClock
	clock.updateFromDate(http.Header{"Date": {sent.Add(-50 * time.Minute).UTC().Format(http.TimeFormat)}, "Age": {"3000"}}, sent)
	if ahead := clock.ahead.Load(); ahead != 0 {
		t.Errorf("the provider's clock counts as %v ahead", time.Duration(ahead))
	}
}
