package config

import (
	"fmt"
	"strings"
	"testing"
)

// Orthanc 1.10.1 and 1.13.0 stop for each of these values. The comment that they refuse is in its second line.
var valuesThatStopOrthanc = map[string]string{
	"[1,\n// 2\n]":           "remove the comma",
	"[1,\r\n// 2\r\n]":       "remove the comma",
	"[1,\n/* 2 */]":          "remove the comma",
	"[1,\n// 2,\n// 3\n]":    "remove the comma",
	"[[1],\n// [2]\n]":       "remove the comma",
	"[{\"a\": [1,\n//\n]}]":  "remove the comma",
	"[1, ${EMPTY:-}\n//\n]":  "remove the comma",
	"[\n// 1\n]":             "move them out of the list",
	"[[\n/* 1 */], 2]":       "move them out of the list",
	"{\"a\"\n/* b */: 1}":    "move the comment before the key",
	"{\"a\"\n// b\n: [1,2]}": "move the comment before the key",
}

func TestParse_RefusesTheCommentsThatStopOrthanc(t *testing.T) {
	asFile := Options{Expand: true, Getenv: fakeEnv()}
	for value, cure := range valuesThatStopOrthanc {
		for _, rest := range []string{`, "DicomWebOAuth": {"Servers": {}}`, `, "DicomWebOAuth": {"Enabled": false}`, ``} {
			text := "\ufeff{\"Other\": " + value + rest + "}"
			_, err := Parse([]byte(text), asFile)
			if got := fmt.Sprint(err); strings.Count(got, "Orthanc does not start") != 1 || !strings.Contains(got, "line 2, column 1:") || !strings.Contains(got, cure) {
				t.Errorf("%q: got %v, want line 2 and %q", text, err, cure)
			}
		}
		folder := []File{{"a.json", []byte(withServer(``, ``))}, {"b.json", []byte(`{"Other": ` + value + `}`)}}
		if _, err := ParseFiles(folder, asFile); !strings.Contains(fmt.Sprint(err), `"b.json": malformed JSON at line 2`) {
			t.Errorf("%q in a folder: %v", value, err)
		}
	}
}

func TestParse_AcceptsTheCommentsThatOrthancAccepts(t *testing.T) {
	for _, value := range []string{
		"[1,]", "[1 // a\n]", "[1 /* a */,]", "[// 1,\n2]", "[1, // 2,\n3]", "[[] // a\n]", "[1, // a\r2]", `["a,//", "[/**/]"]`, "[1, /* ] */ 2]",
		"{// a\n}", "{\"a\": 1, // b\n}", "{\"a\": // b\n1}", "[1, // a\n${ONE}]",
		"1} [1, // after the end\n]",
	} {
		text := "// first\n{\"DicomWebOAuth\": {\"Servers\": {}}, \"Other\": " + value + "}"
		if _, err := Parse([]byte(text), Options{Expand: true, Getenv: fakeEnv("ONE", "1")}); err != nil {
			t.Errorf("%q: %v", value, err)
		}
	}
}

func TestParse_ACommentThatStopsOrthancStopsNothingElse(t *testing.T) {
	const other = "\"Other\": [1, // 2\n], "
	addOther := func(text string) []byte { return []byte(strings.Replace(text, "{", "{"+other, 1)) }
	if _, err := Parse(addOther(withServer(``, ``)), Options{}); err != nil {
		t.Errorf("the text from a running Orthanc: %v", err)
	}

	secret := writeFile(t, "secret", "0123456789012345678901234")
	forSidecar := withServer(``, fmt.Sprintf(`"UsersFile": %q, "AdminTokenFile": %q, `, secret, secret))
	for _, isSidecar := range []bool{true, false} { // doctor --pre has no flag for a sidecar.
		cfg, err := Parse(addOther(forSidecar), Options{Expand: true, Sidecar: isSidecar})
		if err != nil || strings.Contains(warningsOf(cfg), "Orthanc does not start") == isSidecar {
			t.Errorf("Sidecar is %t: got error %v and warnings %s", isSidecar, err, warningsOf(cfg))
		}
	}
	forBoth := strings.Replace(forSidecar, "{", `{"Plugins": [], `, 1)
	if _, err := Parse(addOther(forBoth), Options{Expand: true}); err == nil {
		t.Error("a file that Orthanc shares with a sidecar is accepted")
	}
}

func TestParse_WarnsAboutACommentInAnotherFileOfOrthanc(t *testing.T) {
	other := writeFile(t, "orthanc.json", "{\"HttpProxy\": \"proxy:3128\", \"Other\": [// 1\n]}")
	cfg, err := Parse([]byte(withServer(``, ``)), Options{Expand: true, OrthancFiles: []string{other}})
	if err != nil || !strings.Contains(warningsOf(cfg), "Orthanc does not start") || cfg.Orthanc.HTTPProxy.Reveal() != "proxy:3128" {
		t.Errorf("got error %v and warnings %s", err, warningsOf(cfg))
	}
}
