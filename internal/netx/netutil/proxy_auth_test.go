package netutil

import (
	"net/http"
	"strings"
	"testing"
)

func TestProxyAuth_BlamesThePasswordOnlyIfBasicMayWork(t *testing.T) {
	const credentials = "requires credentials"
	for headers, want := range map[string]string{
		"":                               credentials,
		`Basic realm="proxy"`:            credentials,
		"NTLM\nbasic realm=x":            credentials,
		`Negotiate, Basic realm="a, b"`:  credentials,
		"ntlm":                           "requires NTLM authentication",
		"NTLM\nNegotiate YIIB==":         "requires Negotiate or NTLM authentication",
		`Digest realm="a, Basic b", x=1`: "requires Digest authentication",
		`Digest realm=x, basic = 1`:      "requires Digest authentication",
		"canary":                         "requires an unknown type of authentication",
	} {
		cause, advice := ParseProxyAuth(http.Header{"Proxy-Authenticate": strings.Split(headers, "\n")}).Hint()
		if !strings.Contains(cause, want) || strings.Contains(advice, "password") != (want == credentials) {
			t.Errorf("%q: %s; %s", headers, cause, advice)
		}
	}
}
