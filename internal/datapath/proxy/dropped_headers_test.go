package proxy

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestDroppedHeaders_AreNamedIfTheArchiveRejectsTheRequest(t *testing.T) {
	for name, archive := range map[string]http.HandlerFunc{
		"401": respondWith(http.StatusUnauthorized),
		"403": respondWith(http.StatusForbidden),
		"login page": func(w http.ResponseWriter, req *http.Request) {
			http.Redirect(w, req, "https://login.invalid/", http.StatusFound)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, archive, 0, func(t *testing.T, r *proxyFixture) {
				r.proxy.cfg.Realm, r.proxy.cfg.TokenNames = "sidecar", []string{"api-key"}
				r.setHeaders(map[string]string{"x-user": "configured"})
				_, body := r.do(requestWith(r, "api-key", "X-Remote-User", "X-Forwarded-User", "X-User", "Remote-AET"))
				const named = "not forwarded: Api-Key, X-Remote-User, X-Forwarded-User;"
				eventually(t, func() error {
					if !strings.Contains(body, named) || !strings.Contains(r.log.String(), named) {
						return fmt.Errorf("%q is missing in the answer or the log:\n%s\n%s", named, body, r.log)
					}
					return nil
				})
				wantEqual(t, "a value is shown", strings.Contains(body+r.log.String(), "canary"), false)
			})
		})
	}
}

func TestDroppedHeaders_NoneAreNamedIfAllWereForwarded(t *testing.T) {
	r := newFixture(t, respondWith(http.StatusForbidden), asSidecar())
	req := requestWith(r, gatewayKeys...)
	req.Header.Set("Cookie", (*r.proxy.upstreams.Load())["pacs"].cookies.prefix+"route=1")
	_, body := r.do(req)
	wantEqual(t, body, strings.Contains(body, "not forwarded"), false)
}

func TestDroppedHeaders_TheListIsBounded(t *testing.T) {
	r := newFixture(t, respondWith(http.StatusForbidden), asSidecar())
	var names []string
	for i := range 100 {
		names = append(names, fmt.Sprintf("Remote-%d-%s", i, strings.Repeat("x", 100)))
	}
	_, body := r.do(requestWith(r, names...))
	if !strings.Contains(body, "and 94 more") || len(body) > 2000 {
		t.Errorf("the answer does not shorten the list: %s", body)
	}
}

func TestDroppedHeaders_AreNamedInTheLogIfTheArchivesOwnErrorIsPassedOn(t *testing.T) {
	for code, named := range map[int]bool{http.StatusBadRequest: true, http.StatusInternalServerError: false} {
		t.Run(http.StatusText(code), func(t *testing.T) {
			r := newFixture(t, respondWith(code), asSidecar())
			r.do(requestWith(r, "X-Remote-User"))
			eventually(t, func() error {
				if log := r.log.String(); !strings.Contains(log, "request failed") || strings.Contains(log, "not forwarded: X-Remote-User;") != named {
					return fmt.Errorf("the log should name the header: %v\n%s", named, log)
				}
				return nil
			})
		})
	}
}
