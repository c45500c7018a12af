//go:build chaos

package forward

import (
	"maps"
	"slices"
	"testing"

	"orthanc-oauth/internal/netx/httpauth"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

func TestVerify_FindsExactlyTheMissingImages(t *testing.T) {
	// There are 300 studies of two images, and one study of 2,000.
	var images []idptest.Instance
	for number := range 300 {
		images = append(images, proctest.SyntheticStudy(number, 2)...)
	}
	images = append(images, proctest.SyntheticStudy(300, 2000)...)
	// Two small studies are missing entirely. The last four images belong to the large study.
	missing := []int{0, 1, 77, 300, 301, 402, 599, 600, 799, 800, 2599}

	s := newSite(t)
	s.addOrthancArchive()
	var archived []idptest.Instance
	for index, image := range images {
		if !slices.Contains(missing, index) {
			archived = append(archived, image)
		}
	}
	store(t, s.archive, archived)
	m := s.newMember("orthanc", map[string]any{"LimitFindResults": 100, "LimitFindInstances": 100})
	m.Start()
	stored := store(t, m, images)
	must(t, m.AwaitStable(t.Context(), stored[len(stored)-1].ParentStudy))
	want := map[string][]string{}
	for _, index := range missing {
		want[stored[index].ParentStudy] = append(want[stored[index].ParentStudy], stored[index].ID)
	}
	want[stored[0].ParentStudy] = nil // The images of a missing study are not named.
	want[stored[300].ParentStudy] = nil

	check := func(route string) {
		result := m.verify()
		got := map[string][]string{}
		for _, study := range result.Studies {
			got[study.ID] = study.MissingImageIDs
			if study.State == "unchecked" {
				t.Errorf("%s: study %s is unchecked", route, study.ID)
			}
		}
		if result.exitCode != 1 || result.Listed != 301-len(want) || !maps.EqualFunc(got, want, haveSameElements) {
			t.Errorf("%s: verify reports %+v, want %q", route, result, want)
		}
		t.Logf("%s: %d studies listed and %d findings in %v", route, result.Listed, len(got), result.duration)
	}
	check("plugin")
	m.Terminate()
	m.replacePluginWithSidecar()
	m.Start()
	check("sidecar")
}

func haveSameElements(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

func (m *member) replacePluginWithSidecar() {
	const user, password = "orthanc", "password-of-some-length"
	s := m.site
	hash, err := httpauth.HashPassword(password)
	must(s.T, err)
	sidecar, err := s.Fleet.StartSidecar(s.T.Context(), proctest.SidecarConfig{
		Binary: s.binary, Name: "sidecar", Section: s.Section(), Users: user + ":" + hash + "\n", Token: "an-admin-token-that-is-long-enough-0123",
	})
	must(s.T, err)
	m.RemovePlugin(map[string]any{server: []string{sidecar.Data.Base + "/" + server + "/", user, password}})
}
