package apiclient

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"orthanc-oauth/internal/datapath/transfers"
)

func TestResponseLimit_CoversTheFailuresOfAThousandServers(t *testing.T) {
	if longest := 1000 * 2 * transfers.MaxFailures * (4 << 10); longest > maxResponseBytes {
		t.Errorf("a response can have %d bytes", longest)
	}
}

func TestClient_NeverBlamesTheAddressForALongOrIncompleteResponse(t *testing.T) {
	long := `{"data": "` + strings.Repeat("x", 3<<20) + `"}`
	for name, c := range map[string]struct {
		length int
		want   string // a part of the error; empty for success
	}{
		"long":     {len(long), ""},
		"cut off":  {len(long) + 1, "cut off"},
		"too long": {maxResponseBytes + 1, "limit of 512 MiB"},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Length", fmt.Sprint(c.length))
				fmt.Fprint(w, long)
			}))
			defer server.Close()
			client := &Client{HTTP: server.Client(), Authorize: func(*http.Request) {}}
			for _, err := range []error{
				client.RequestJSON(t.Context(), http.MethodGet, server.URL, new(string)),
			} {
				text := fmt.Sprint(err)
				if (err == nil) != (c.want == "") || !strings.Contains(text, c.want) || strings.Contains(text, "address") {
					t.Errorf("got %v, want %q", err, c.want)
				}
			}
		})
	}
}

func TestReadBody_LimitsAResponseOfUnknownLength(t *testing.T) {
	const limit = 1 << 20
	for size, fits := range map[int]bool{limit: true, limit + 1: false} {
		res := &http.Response{ContentLength: -1, Body: io.NopCloser(strings.NewReader(strings.Repeat("x", size)))}
		if _, err := readBodyUpTo(res, limit); (err == nil) != fits {
			t.Errorf("%d bytes: %v", size, err)
		}
	}
}
