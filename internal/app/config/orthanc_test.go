package config

import (
	"slices"
	"strings"
	"testing"
)

func TestTokenNames_AreThoseOfTheAuthorizationPlugin(t *testing.T) {
	for _, c := range []struct {
		section any
		want    []string
	}{
		{nil, nil},
		{"nonsense", nil},
		{map[string]any{}, []string{"token"}},
		{map[string]any{"TokenHttpHeaders": []any{"x-ticket", 5.0}, "TokenGetArguments": []any{"ticket"}}, []string{"x-ticket", "ticket", "token"}},
	} {
		if got := authorizationTokenNames(objectAt(c.section)); !slices.Equal(got, c.want) {
			t.Errorf("%v: %q, want %q", c.section, got, c.want)
		}
	}
}

func TestParse_NamesTheDroppedOptionsOfAReplacedServer(t *testing.T) {
	for entry, want := range map[string]string{
		`["https://a.example.com"]`:                     `remove the entry`,
		`["https://a.example.com", "canary", "canary"]`: `are ignored: "Password", "Username")`,
		`{"Url": "https://a.example.com", "Password": "canary", "HasDelete": true, "HttpHeaders": {"Key": "canary"}}`: `are ignored: "HasDelete", "HttpHeaders", "Password"; set "HasDelete", "HttpHeaders" on the OAuth server instead)`,
	} {
		cfg := mustParse(t, `{"DicomWeb": {"Servers": {"pacs": `+entry+`}, "OAuth": {"Servers": {"pacs": {`+minimalServer+`}}}}}`, Options{})
		if got := warningsOf(cfg); !strings.HasSuffix(got, want) || strings.Contains(got, "canary") {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
