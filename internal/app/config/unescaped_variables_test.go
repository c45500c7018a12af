package config

import (
	"strings"
	"testing"
)

func TestParse_NamesTheVariableThatBreaksTheJSON(t *testing.T) {
	text := withServer(`"Scope": "${HARMLESS} ${SCOPE}", "Audience": "${SCOPE}",`, "")
	for _, value := range []string{`can"ary`, `canary"`, `canary\`, `can\qary`, `"canary"`} {
		_, err := Parse([]byte(text), Options{Expand: true, Getenv: fakeEnv("SCOPE", value, "HARMLESS", `a\tb`)})
		if err == nil {
			t.Fatalf("%s: accepted", value)
		}
		message := err.Error()
		if strings.Count(message, `"SCOPE"`) != 1 || !strings.Contains(message, "--sidecar") || !strings.Contains(message, "line 1") {
			t.Errorf("%s: the variable, the flag or the line is missing: %s", value, message)
		}
		if strings.Contains(message, "HARMLESS") || strings.Contains(message, "'") || strings.Contains(message, "ary\"") {
			t.Errorf("%s: another variable is blamed, or a character of the value is shown: %s", value, message)
		}
	}
}

func TestParse_DoesNotBlameAVariableForAMistakeInTheFile(t *testing.T) {
	text := withServer(`"Scope": ${QUOTED} "Audience": "${ESCAPED}",`, "")
	_, err := Parse([]byte(text), Options{Expand: true, Getenv: fakeEnv("QUOTED", `"scope"`, "ESCAPED", `a\"b`)})
	if err == nil || !strings.Contains(err.Error(), "a comma or a bracket is missing") || strings.Contains(err.Error(), "--sidecar") {
		t.Errorf("got %v, want the missing comma", err)
	}
}
