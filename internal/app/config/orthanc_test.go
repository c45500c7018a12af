package config

import (
	"slices"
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
		if got := tokenNames(objectAt(c.section)); !slices.Equal(got, c.want) {
			t.Errorf("%v: %q, want %q", c.section, got, c.want)
		}
	}
}
