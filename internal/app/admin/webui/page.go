// Package webui is the web page of a node, at /dicomweb-oauth/ui/: whether images go out,
// and if not, why and what to do. It is a few files for a browser, without a build step,
// and the rules under which a browser takes them.
//
// The page knows its node by the admin routes only. It asks for them and for its own
// files by relative addresses, so it works behind any path that a proxy puts before it.
package webui

import (
	"bytes"
	"cmp"
	"embed"
	"maps"
	"net/http"
	"net/url"
	"slices"
)

//go:embed index.html page.css page.js icon.svg
var files embed.FS

// contentTypes is a constant: the files of the page, and what they are.
var contentTypes = map[string]string{
	"":           "text/html; charset=utf-8", // index.html, too
	"index.html": "text/html; charset=utf-8",
	"page.css":   "text/css; charset=utf-8",
	"page.js":    "text/javascript; charset=utf-8",
	"icon.svg":   "image/svg+xml",
}

// contentSecurityPolicy lets the page run its own files and reach its own origin, and nothing else.
// Trusted types make a browser refuse to read HTML from a string: what a server is called,
// or an archive says, cannot become a part of the page.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"

// Files names the files of the page.
func Files() []string { return slices.Collect(maps.Keys(contentTypes)) }

// Handler answers with one of them. If Orthanc's authorization plugin wants a token, links to
// the page have it as ?token=, as those of Orthanc Explorer 2 do; the page's own links to its
// files then need it, too. (A template would add 8 MB to the library.)
func Handler(name string) http.HandlerFunc {
	body, _ := files.ReadFile(cmp.Or(name, "index.html")) // it is embedded
	return func(w http.ResponseWriter, r *http.Request) {
		token := r.URL.Query().Get("token")
		if token != "" {
			token = "?token=" + url.QueryEscape(token) // which leaves nothing that HTML minds
		}
		h := w.Header()
		h.Set("Content-Type", contentTypes[name])
		h.Set("Cache-Control", "no-store") // a new version shows at once, and a token in the address is not kept
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("X-Content-Type-Options", "nosniff")
		w.Write(bytes.ReplaceAll(body, []byte("{token}"), []byte(token))) // an error means that the caller is gone
	}
}
