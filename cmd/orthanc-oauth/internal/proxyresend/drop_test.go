package proxyresend

import (
	"slices"
	"testing"

	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/delivery/droprecord"
)

func TestNamesToWithholdFrom_HaveEachNameOfTheServerAndNoOther(t *testing.T) {
	plugin := &site{orthancServers: map[string]verify.Server{"pacs": {Name: "pacs"}, "alias": {Name: "pacs"}, "research": {Name: "research"}}}
	sidecar := &site{isSidecar: true, orthancServers: map[string]verify.Server{
		"cloud": {URL: "http://sidecar/pacs/"}, "tenant": {URL: "http://sidecar/pacs/"}, "pacs": {URL: "http://sidecar/research/"},
	}}
	for name, test := range map[string]struct {
		site   *site
		server string
		want   []string // It is nil for an error.
	}{
		"every server of the plugin":  {plugin, "", []string{droprecord.EveryServer, "alias", "pacs", "research"}},
		"one server of the plugin":    {plugin, "pacs", []string{"alias", "pacs"}},
		"a disabled server":           {plugin, "disabled", []string{"disabled"}},
		"every server of a sidecar":   {sidecar, "", []string{droprecord.EveryServer, "cloud", "pacs", "tenant"}},
		"one server of a sidecar":     {sidecar, "pacs", []string{"cloud", "tenant"}},
		"a server that Orthanc lacks": {sidecar, "other", nil},
	} {
		got, err := test.site.namesToWithholdFrom(test.server)
		if slices.Sort(got); !slices.Equal(slices.Compact(got), test.want) || (err != nil) != (test.want == nil) {
			t.Errorf("%s: got %q, want %q: %v", name, got, test.want, err)
		}
	}
}
