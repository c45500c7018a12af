// Package webui serves an instance's web page at /dicomweb-oauth/ui/. The page shows whether images
// are being sent, and if not, the cause and advice. It also lists unsent studies. It consists
// of a few static files without a build step, served with strict security headers.
//
// The page gets its data from the admin routes, and what identifies a study from Orthanc itself. It
// uses only relative URLs, so it works behind any path prefix that a reverse proxy adds.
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

//go:embed index.html page.css script/*.js icon.svg
var files embed.FS

// scriptParts are the files in the folder script, in the order in which they are joined into
// page.js. JavaScript modules would not work, because their imports cannot carry the token that
// Handler adds to links. The list is read-only.
var scriptParts = []string{
	"api", "orthanc", "format", "dom", "groups", "banner", "unsent", "unsent_actions",
	"servers", "fleet", "failures", "support", "main",
}

// contentTypes lists the files of the page with their content types. The table is read-only.
var contentTypes = map[string]string{
	"":           "text/html; charset=utf-8", // the folder itself, which serves index.html
	"index.html": "text/html; charset=utf-8",
	"page.css":   "text/css; charset=utf-8",
	"page.js":    "text/javascript; charset=utf-8",
	"icon.svg":   "image/svg+xml",
}

// contentSecurityPolicy lets the page load only its own files and connect only to its own origin.
// Trusted Types make the browser refuse to parse HTML from a string, so a server name or an
// archive's error text cannot inject markup.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"

// Files returns the names of the page's files.
func Files() []string { return slices.Collect(maps.Keys(contentTypes)) }

// Handler returns the handler for one of Files. If Orthanc's authorization plugin requires a token,
// links to the page carry it as ?token=, as the links of Orthanc Explorer 2 do. The handler then
// adds it to the page's links to its own files. It uses a plain replacement, because html/template
// would add 8 MB to the library.
func Handler(name string) http.HandlerFunc {
	body := contentOf(name)
	return func(w http.ResponseWriter, r *http.Request) {
		token := r.URL.Query().Get("token")
		if token != "" {
			token = "?token=" + url.QueryEscape(token) // The escaped token contains no character that is special in HTML.
		}
		h := w.Header()
		h.Set("Content-Type", contentTypes[name])
		h.Set("Cache-Control", "no-store") // A new version appears at once, and a token in the URL is not cached.
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("X-Content-Type-Options", "nosniff")
		w.Write(bytes.ReplaceAll(body, []byte("{token}"), []byte(token))) // An error means that the caller has disconnected.
	}
}

// contentOf returns the content of one of Files. Reading cannot fail, because all files are embedded.
func contentOf(name string) (content []byte) {
	if name != "page.js" {
		content, _ = files.ReadFile(cmp.Or(name, "index.html"))
		return content
	}
	for _, part := range scriptParts {
		text, _ := files.ReadFile("script/" + part + ".js")
		content = append(content, text...)
	}
	return content
}
