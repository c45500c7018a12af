package config

import (
	"encoding/json"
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
		twice: `key "EnableMetrics" stands twice in one object; the last one counts`,
		after: `after top-level value; all from there on is not read`,
		tab:   `line 1, column 66: a string has a line end or a tab in it, and newer versions of Orthanc do not start with it; write \n or \t`,
		latin: `Scope: holds bytes that are not UTF-8; save the file as UTF-8`,
	} {
		cfg, err := Parse([]byte(text), Options{})
		if got := warningsOf(cfg); !strings.Contains(got, want) {
			t.Errorf("warnings %s, error %v, want %s", got, err, want)
		}
	}
	if _, err := Parse([]byte(withServer(``, `"EnableMetrics": true, "EnableMetrics": false, `)), Options{Sidecar: true}); err == nil || !strings.Contains(err.Error(), "stands twice") {
		t.Errorf("sidecar: %v", err)
	}
}

func TestParse_AVariableThatIsNotSetIsNamed(t *testing.T) {
	_, err := Parse([]byte(`{"DicomWeb": {"OAuth": {"AssumedLifetimeSeconds": ${NONE}}}}`), Options{Expand: true, Getenv: fakeEnv()})
	if want := `malformed JSON at line 1, column 50: environment variable "NONE" is not set; set it, or write ${NONE:-default}`; err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
	cfg, err := Parse([]byte(withServer(`"Scope": "${NONE}", `, ``)), Options{Expand: true, Getenv: fakeEnv()})
	if err != nil || !strings.Contains(warningsOf(cfg), `Scope: environment variable "NONE" is not set`) || cfg.Servers[0].Scope != "" {
		t.Errorf("%v, %s", err, warningsOf(cfg))
	}
}
