package proxy

import (
	"errors"
	"net/url"
	pathpkg "path"
	"strings"
	"testing"

	"golang.org/x/text/unicode/norm"
)

func TestSplitPath_CutsServerAndRest(t *testing.T) {
	for _, c := range []struct{ in, name, rest string }{
		{"/pacs/studies", "pacs", "studies"},
		{"/pacs/", "pacs", ""},
		{"/pacs", "pacs", ""},
		{"/pacs//evil.example/x", "pacs", "evil.example/x"},
		{"/my%20pacs/studies/1.2.3/series", "my pacs", "studies/1.2.3/series"},
		{"/pacs/a%2Fb", "pacs", "a%2Fb"},
		{"/pacs/studies/1.2..3/...", "pacs", "studies/1.2..3/..."},
		{"/pacs/100%25", "pacs", "100%25"},
		{"/pacs/studies%3fx", "pacs", "studies%3fx"},
		{"/pacs/instances/a%23b", "pacs", "instances/a%23b"},
		{"/pacs/M%c3%bcller%20%e6%97%a5", "pacs", "M%c3%bcller%20%e6%97%a5"},
	} {
		name, rest, err := splitPath(c.in)
		if err != nil || name != c.name || rest != c.rest {
			t.Errorf("%s: got %q %q %v, want %q %q", c.in, name, rest, err, c.name, c.rest)
		}
	}
}

func TestSplitPath_RefusesPathTraversal(t *testing.T) {
	for _, rest := range []string{
		"..", "../x", "a/..", "a/../b", "./a", "a/.", "%2e%2e", "%2E%2e/x", ".%2e", "a/%2e/b",
		"..%2fx", "..%2Fx", "a%2f..%2fb", "..%5cx", `..\x`, "a%5c..%5cb", "%2e%2e%5cx",
		"%252e%252e", "%25252e%25252e/x", "..%252fx", "%252e%252e%255cx",
		"..;/x", "..;jsessionid=1/x", "%2e%2e%3b/x", "..%20", "%20../x",
		// Some servers unescape first, and then treat these as a query or a fragment.
		"..%3f", "..%3Fx", "..%23", "..%23x/y", "a/..%3f/b", "%2e%2e%253f", "..%3b%3f", ".%3fx", "..%20%3f",
		// Servers that normalize Unicode, or map it to a code page, treat these as a dot, a slash
		// or a percent sign.
		"%ef%bc%8e%ef%bc%8e/x", "a%ef%bc%8f..%ef%bc%8fb", "..%ef%bc%bcx", "%e2%80%a5/x", "%e2%80%a4%e2%80%a4/x", "%ef%b9%92%ef%b9%92/x",
		"..%e2%88%95x", "..%e2%81%84x", "..%c2%a5x", "%ef%bc%852e%ef%bc%852e/x", "..%ef%bc%9bx/y", "..%ef%bc%9fx", "..%ef%bc%83x", "..%e3%80%80/x", "..%c2%a0/x",
		".%e2%80%8c./x", "..%ef%bb%bf/x", "%ef%b8%b0/x", "..%e2%81%87", "..%cd%be/x",
		// A stray percent sign stops some servers from unescaping, but not all.
		"%252e%252e/%25zz", "%252e%252e/100%25", "%25%32e%25%32e/x", "%25u002e%25u002e/x", "..%25u2215x", "%25u002E%25uff0e", "%25U002e%25U002e/x",
	} {
		if _, _, err := splitPath("/pacs/" + rest); !errors.Is(err, errDotSegment) {
			t.Errorf("%s: got %v, want %v", rest, err, errDotSegment)
		}
	}
	for _, rest := range []string{"%00", "a%0d%0aX-Evil:%201", "%2500", "%c0%ae%c0%ae/x", "..%00", "..%7f"} {
		if _, _, err := splitPath("/pacs/" + rest); !errors.Is(err, errControlCharacter) {
			t.Errorf("%s: got %v, want %v", rest, err, errControlCharacter)
		}
	}
	for _, rest := range []string{"%" + strings.Repeat("25", 8000) + "2e", "%25252525252525252e"} {
		if _, _, err := splitPath("/pacs/" + rest); !errors.Is(err, errTooManyEscapes) {
			t.Errorf("%.40s: got %v, want %v", rest, err, errTooManyEscapes)
		}
	}
	for _, path := range []string{"", "/", "*", "//studies", "/%zz/studies"} {
		if _, _, err := splitPath(path); !errors.Is(err, errNoServer) {
			t.Errorf("%s: got %v, want %v", path, err, errNoServer)
		}
	}
}

// pathInterpretations returns the ways in which servers may read a path at one level of escaping:
// normalized or not, with backslashes as slashes, and with a query, a fragment or parameters cut
// off.
func pathInterpretations(path string) (all []string) {
	for _, p := range []string{path, norm.NFKC.String(path)} {
		p = strings.ReplaceAll(p, `\`, "/")
		all = append(all, p)
		for _, end := range []string{"?", "#", ";"} {
			cut, _, _ := strings.Cut(p, end)
			all = append(all, cut)
		}
	}
	return all
}

// FuzzPath checks that every accepted path stays on the base URL's host and below its path, however
// often a server unescapes it.
func FuzzPath(f *testing.F) {
	for _, s := range []string{
		"/pacs/studies", "/pacs/../../admin", "/pacs/%2e%2e/x", "/pacs/..%5c", "/pacs/%252e%252e/",
		"/pacs//host/x", "/pacs/..;/x", "/pacs/a%2f..%2f..%2fb", "/pacs/?x", "/pacs/\x00", "/pacs/%", "/pacs/%2525252e./",
		"/pacs/..%3f", "/pacs/..%23", "/pacs/a/..%3fx/b", "/pacs/..%253f", "/pacs/%ef%bc%8e%ef%bc%8e/x", "/pacs/..%ef%bc%8fx", "/pacs/%e2%80%a5/x", "/pacs/..%c2%a5x",
		"/pacs/%252e%252e/%25zz", "/pacs/%25u002e%25u002e/",
	} {
		f.Add(s)
	}
	base, err := url.Parse("https://remote.example/base/dicom-web/")
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, raw string) {
		in, err := url.ParseRequestURI(raw)
		if err != nil {
			return
		}
		_, rest, err := splitPath(in.EscapedPath())
		if err != nil {
			return
		}
		out, err := joinURL(base, rest, in.RawQuery)
		if err != nil {
			return
		}
		if _, err := url.ParseRequestURI(out.RequestURI()); err != nil {
			t.Fatalf("%q became %q, which no server can read: %v", raw, out, err)
		}
		wantEqual(t, "host", out.Host, "remote.example")
		wantEqual(t, "query", out.RawQuery, in.RawQuery)
		path := strings.TrimSuffix(out.RequestURI(), "?"+out.RawQuery)
		for range 5 {
			for _, p := range pathInterpretations(path) {
				if clean := pathpkg.Clean(p); !strings.HasPrefix(clean, "/base/dicom-web") {
					t.Fatalf("%q climbed to %q", raw, clean)
				}
			}
			next, err := url.PathUnescape(path)
			if err != nil { // a server that leaves stray percent signs
				next = strings.NewReplacer("%2e", ".", "%2E", ".", "%2f", "/", "%2F", "/", "%5c", "/", "%5C", "/", "%25", "%").Replace(path)
			}
			path = next
		}
	})
}
