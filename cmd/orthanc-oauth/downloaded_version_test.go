package main

import (
	"runtime/debug"
	"testing"
)

func TestDownloadedVersion_IsThatOfTheFetchedModule(t *testing.T) {
	for name, c := range map[string]struct {
		module debug.Module
		want   string
	}{
		"go install":           {debug.Module{Version: "v1.9.0", Sum: "h1:a"}, "1.9.0"},
		"replaced":             {debug.Module{Version: "v0.0.0", Replace: &debug.Module{Version: "v1.8.0", Sum: "h1:a"}}, "1.8.0"},
		"replaced in a vendor": {debug.Module{Version: "v0.0.0", Replace: &debug.Module{Version: "v1.8.0"}}, "1.8.0"},
		"a Git checkout":       {debug.Module{Version: "v1.8.0+dirty"}, ""},
		"a source archive":     {debug.Module{Version: "(devel)"}, ""},
	} {
		if got := downloadedVersion(c.module); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
