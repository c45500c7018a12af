package config

import (
	"encoding/json"
	"fmt"
	"runtime"
	"strings"
	"testing"
)

// Each text that Orthanc's parser accepts must have the same value here as in Orthanc.
func TestReadJSON_AcceptsOrthancsLenientSyntax(t *testing.T) {
	for text, want := range map[string]string{
		`{"a": 060, "b": -007, "c": 60., "d": +5, "e": 0, "f": -0, "g": -}`: `{"a":60,"b":-7,"c":60,"d":5,"e":0,"f":-0,"g":0}`,
		`[1, 2,]`:                  `[1,2]`,
		`[0060,]`:                  `[60]`,
		"{\"a\": \"x\ty\nz\x01\"}": `{"a":"x\ty\nz\u0001"}`,
		"{\"a\": \"f\xfcr\"}":      "{\"a\":\"f\ufffdr\"}",
		"// f\xfcr $A\n{}":         `{}`,
		`{"a": ${N}, "b": ${UNSET:-7}, "c": ${O}, "d": "${N}"}`: `{"a":60,"b":7,"c":{"x":[1]},"d":"060"}`,
		`{"a": [${N}, /* ${UNSET} */ ${N},]}`:                   `{"a":[60,60]}`,
		`{"a": "\\\"//", "b": 1} and more`:                      `{"a":"\\\"//","b":1}`,
		`{"a": 1, "a": 2}`:                                      `{"a":2}`,
		strings.Repeat("[", 900) + strings.Repeat("]", 900):     strings.Repeat("[", 900) + strings.Repeat("]", 900),
	} {
		got, err := readJSON([]byte(text), Options{Expand: true, Getenv: fakeEnv("N", "060", "O", `{"x": [1,],}`)})
		if err != nil {
			t.Errorf("%.60q: %v", text, err)
			continue
		}
		if plain, err := json.Marshal(got.tree); err != nil || string(plain) != want {
			t.Errorf("%.60q: %s, %v, want %s", text, plain, err, want)
		}
		if noted := strings.Contains(text, "and more") || strings.Contains(text, `1, "a"`); noted != (len(got.tolerated) > 0) {
			t.Errorf("%.60q: notes %v", text, got.tolerated)
		}
	}
}

func TestParse_MistakesThatOrthancToleratesWarnButFailASidecar(t *testing.T) {
	twice := withServer(``, `"EnableMetrics": true, "EnableMetrics": false, `)
	after := withServer(``, ``) + " {}"
	tab := withServer("\"Resource\": \"a\tb\", ", ``)
	latin := withServer("\"Scope\": \"f\xfcr\", ", ``)
	for text, want := range map[string]string{
		twice: `key "EnableMetrics" appears twice in the same object; Orthanc uses the last one`,
		after: `there is text after the end of the JSON, which Orthanc ignores`,
		tab:   `line 1, column 66: a string contains a line break or a tab, which newer versions of Orthanc reject; write \n or \t`,
		latin: `Scope: the value contains characters that are not valid UTF-8; save the file as UTF-8`,
	} {
		cfg, err := Parse([]byte(text), Options{})
		if got := warningsOf(cfg); !strings.Contains(got, want) {
			t.Errorf("warnings %s, error %v, want %s", got, err, want)
		}
	}
	if _, err := Parse([]byte(withServer(``, `"EnableMetrics": true, "EnableMetrics": false, `)), Options{Sidecar: true}); err == nil || !strings.Contains(err.Error(), "appears twice") {
		t.Errorf("sidecar: %v", err)
	}
}

func TestParse_AVariableThatIsNotSetIsNamed(t *testing.T) {
	_, err := Parse([]byte(`{"DicomWeb": {"OAuth": {"AssumedLifetimeSeconds": ${NONE}}}}`), Options{Expand: true, Getenv: fakeEnv()})
	if want := `malformed JSON at line 1, column 51: environment variable "NONE" is not set; set it, or write ${NONE:-default}`; err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
	cfg, err := Parse([]byte(withServer(`"Scope": "${NONE}", `, ``)), Options{Expand: true, Getenv: fakeEnv()})
	if err != nil || !strings.Contains(warningsOf(cfg), `Scope: environment variable "NONE" is not set`) || cfg.Servers[0].Scope != "" {
		t.Errorf("%v, %s", err, warningsOf(cfg))
	}
}

func TestParseFiles_WarnsAboutToleratedMistakesInEveryFile(t *testing.T) {
	secret := writeFile(t, "secret", "0123456789012345678901234")
	files := []File{
		{"a.json", []byte(`{"Name": "a", "Name": "b"}`)},
		{"b.json", []byte(withServer(``, fmt.Sprintf(`"UsersFile": %q, "AdminTokenFile": %q, `, secret, secret)) + "}")},
	}
	for _, sidecar := range []bool{false, true} {
		cfg, err := ParseFiles(files, Options{Sidecar: sidecar})
		got := warningsOf(cfg)
		if err != nil || !strings.Contains(got, `"a.json": malformed JSON at line 1, column 20: key "Name" appears twice`) ||
			!strings.Contains(got, `"b.json": malformed JSON at line 2`) {
			t.Errorf("sidecar %v: error %v, warnings:\n%s", sidecar, err, got)
		}
	}
}

// The test counts allocated bytes and messages instead of measuring time. The number of messages
// matters because finding the line of each takes a pass over the file.
func TestParse_LargeFilesAreCheap(t *testing.T) {
	const size = 256 << 10
	for name, text := range largeFiles(size) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		cfg, err := Parse(text, Options{Expand: true})
		runtime.ReadMemStats(&after)
		if (err != nil) != (name == "huge numbers") {
			t.Errorf("%s: error %.200v", name, err)
		}
		if got := after.TotalAlloc - before.TotalAlloc; got > maxAllocatedPerByte*size {
			t.Errorf("%s: %d bytes allocated for each byte of the file", name, got/size)
		}
		if got := strings.Count(fmt.Sprint(err, cfg.Warnings), "malformed JSON"); got > maxListed {
			t.Errorf("%s: %d messages", name, got)
		}
	}
}

func TestParse_DoesNotCallAnInvalidServerListEmpty(t *testing.T) {
	for _, servers := range []string{`[` + strings.Repeat(`{},`, 1001) + `]`, `"pacs"`, `["pacs"]`, `{"pacs": 1}`} {
		cfg, err := Parse([]byte(withSection(`"Servers": `+servers)), Options{})
		if err == nil || strings.Contains(fmt.Sprint(cfg.Warnings), "no server is enabled") {
			t.Errorf("%.20s: got error %v and warnings %v", servers, err, cfg.Warnings)
		}
	}
}

func TestParse_NamesALimitThatIsExceeded(t *testing.T) {
	for keys, want := range map[string]string{
		`"Servers": [` + strings.Repeat(`{},`, 1001) + `]`:       "Servers: found 1001 entries; the limit is 1000",
		`"Gossip": {"Name": "` + strings.Repeat("ä", 129) + `"}`: "Name: found 129 characters; the limit is 128",
	} {
		if _, err := Parse([]byte(withSection(keys)), Options{}); err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
