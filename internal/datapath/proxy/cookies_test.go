package proxy

import (
	"net/http"
	"strings"
	"testing"
)

func TestCookies_OnlyTheArchivesOwnAreForwarded(t *testing.T) {
	var got []string
	r := newFixture(t, func(w http.ResponseWriter, req *http.Request) {
		got = req.Header["Cookie"]
		w.Header().Set("Clear-Site-Data", `"cookies"`)
		w.Header()["Set-Cookie"] = []string{`route="a.1"; Path=/dicom-web; Domain=archive.example; Secure; SameSite=None; Max-Age=60`, "orthanc-oauth=x", "nonsense", "=y"}
	}, func(c *Config, _ *TransportConfig) { c.Realm = "sidecar" })
	r.setHeaders(map[string]string{"Cookie": "configured=1"})
	req := r.newRequest(http.MethodGet, "/pacs/studies", nil)
	req.Header.Set("X-Forwarded-Proto", "https")
	resp, _ := r.do(req)
	wantEqual(t, "a first request", strings.Join(got, "|"), "configured=1")
	wantEqual(t, "Clear-Site-Data", resp.Header.Get("Clear-Site-Data"), "")
	set := resp.Header["Set-Cookie"]
	wantEqual(t, "cookies", len(set), 2)
	name, rest, _ := strings.Cut(set[0], "route=")
	wantEqual(t, "attributes", rest, `"a.1"; Max-Age=60; Path=/; HttpOnly; SameSite=Lax; Secure`)
	if !strings.HasPrefix(name, "orthanc-oauth-archive-") || !strings.HasPrefix(set[1], name+"orthanc-oauth=x;") {
		t.Fatalf("not renamed: %q", set)
	}
	other := newCookieNamespace(&Upstream{Name: "other", URL: r.archiveURL()}).prefix
	req = r.newRequest(http.MethodGet, "/pacs/studies", nil)
	req.Header["Cookie"] = []string{"PORTAL=canary; " + name + `route="a.1"; route=canary`, other + "route=canary; " + name + "b=c=d"}
	resp, _ = r.do(req)
	wantEqual(t, "the next request", strings.Join(got, "|"), `configured=1; route="a.1"; b=c=d`)
	if strings.Contains(resp.Header.Get("Set-Cookie"), "Secure") {
		t.Error("a browser would drop a secure cookie that came by plain HTTP")
	}
}
