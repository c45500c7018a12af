package webui

import (
	"encoding/json"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func getFile(t *testing.T, name, query string) *httptest.ResponseRecorder {
	t.Helper()
	w := httptest.NewRecorder()
	Handler(name)(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/any/where/"+name+query, nil))
	if w.Code != http.StatusOK || w.Body.Len() == 0 {
		t.Fatalf("%s: %d", name, w.Code)
	}
	return w
}

func TestHandler_SetsSecurityHeadersOnEveryFile(t *testing.T) {
	for name, kind := range contentTypes {
		h := getFile(t, name, "").Header()
		for header, want := range map[string]string{
			"Content-Type": kind, "Content-Security-Policy": contentSecurityPolicy, "Cache-Control": "no-store",
			"Referrer-Policy": "no-referrer", "X-Content-Type-Options": "nosniff",
		} {
			if h.Get(header) != want {
				t.Errorf("%q: %s is %q", name, header, h.Get(header))
			}
		}
	}
	if strings.Contains(contentSecurityPolicy, "unsafe") || !strings.HasPrefix(contentSecurityPolicy, "default-src 'none';") {
		t.Errorf("the rules let too much through: %s", contentSecurityPolicy)
	}
}

func TestFiles_MatchTheEmbeddedFiles(t *testing.T) {
	_ = fs.WalkDir(files, ".", func(name string, d fs.DirEntry, err error) error {
		isScriptPart := slices.Contains(scriptParts, strings.TrimSuffix(strings.TrimPrefix(name, "script/"), ".js"))
		if err != nil || !d.IsDir() && !slices.Contains(Files(), name) && !isScriptPart {
			t.Errorf("%s is there and not served: %v", name, err)
		}
		return nil
	})
	for _, name := range []string{".", "..", "../page.go", "page.css/", "PAGE.JS"} {
		if slices.Contains(Files(), name) {
			t.Errorf("%s is served", name)
		}
	}
}

// This test parses the example in the manual as PermissionParser::Add of Orthanc's
// authorization plugin does. That function aborts Orthanc's start if an entry has fewer than three
// elements or an unknown method.
func TestOperations_PermissionsLetThePageWork(t *testing.T) {
	text, err := os.ReadFile("../../../../docs/reference/commands.md")
	if err != nil {
		t.Fatal(err)
	}
	example := regexp.MustCompile("(\"ExtraPermissions\": [^`]*)```").FindSubmatch(text)
	var section struct{ ExtraPermissions [][]string }
	if example == nil || json.Unmarshal([]byte("{"+string(example[1])+"}"), &section) != nil {
		t.Fatalf("there is no list: %q", example)
	}
	for path, method := range map[string]string{"ui/index.html": "get", "status": "get", "servers/archive/test": "post"} {
		if !slices.ContainsFunc(section.ExtraPermissions, func(p []string) bool {
			if len(p) < 3 || !slices.Contains([]string{"get", "post", "put", "delete"}, strings.ToLower(p[0])) {
				t.Fatalf("Orthanc does not start with %q", p)
			}
			return strings.EqualFold(p[0], method) && regexp.MustCompile("^(?:"+p[1]+")$").MatchString("/dicomweb-oauth/"+path) && p[2] != ""
		}) {
			t.Errorf("%s %s is not allowed, or to everybody", method, path)
		}
	}
}

// forbiddenPatterns match code that the content security policy would block, or that loads external
// resources.
var forbiddenPatterns = map[string]*regexp.Regexp{
	"index.html": regexp.MustCompile(`(?i)\son\w+=|\sstyle=|<style|<script[^>]*>[^<]|(href|src)="(/|[a-z]+:)|<form|<base`),
	"page.css":   regexp.MustCompile(`(?i)url\(|@import|https?:`),
	"page.js":    regexp.MustCompile(`innerHTML|outerHTML|insertAdjacentHTML|document\.write|eval\(|new Function|DOMParser|setTimeout\(['"]|https?:[/]{2}\w`),
	"icon.svg":   regexp.MustCompile(`(?i)<script|\son\w+=|href`),
}

func TestFiles_UseNoExternalResourcesAndNoHTMLInjection(t *testing.T) {
	for name, wrong := range forbiddenPatterns {
		if found := wrong.Find(getFile(t, name, "").Body.Bytes()); found != nil {
			t.Errorf("%s has %q", name, found)
		}
	}
}

func TestHandler_AddsTheEscapedTokenToFileLinks(t *testing.T) {
	if text := getFile(t, "", "").Body.String(); strings.Contains(text, "token=") {
		t.Error("links have a token that nobody gave")
	}
	text := getFile(t, "", "?token=a%22%3E%3Cscript%3Ealert(1)%3C/script%3E%26x").Body.String()
	if n := strings.Count(text, "?token=a%22%3E%3Cscript%3Ealert%281%29%3C%2Fscript%3E%26x\""); n != 3 || strings.Contains(text, "<script>") {
		t.Errorf("%d of 3 links have the token:\n%s", n, text)
	}
}
