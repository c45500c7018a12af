//go:build linux

package archtest

import (
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// makeWithFakeReleases runs make with the arguments $1. The stand-ins print the releases that would be
// built, and those that a suite would use.
const makeWithFakeReleases = `
cp "$0/Makefile" "$0/VERSION" . && mkdir -p internal/testkit/compattest && touch go.mod
(cd internal/testkit/compattest && printf '%s\n' named format other previous >released.txt && echo named >named.txt && echo format >formats.txt)
for program in scripts/require-clone scripts/install-deps scripts/licences bin/g++ bin/mv bin/rmdir bin/mktemp bin/go; do fake $program true; done
fake bin/nm 'printf " T OrthancPlugin%s\n" Initialize Finalize GetName GetVersion'
fake scripts/before 'echo built: $ORTHANC_OAUTH_RELEASES'
fake scripts/suite 'echo used: $ORTHANC_OAUTH_RELEASES'
fake scripts/test-real 'make -s before; scripts/suite'
fake scripts/test-all 'make -s waiting-deps; scripts/suite'
PATH=$PWD/bin:$PATH
eval "$1" | grep -E '^(built|used):'`

func TestMake_BuildsOnlyTheReleasesThatATargetNeeds(t *testing.T) {
	testenv.RequireCommand(t, "make")
	for command, want := range map[string]string{
		"make -s promise":           "built: named previous",
		"make -s test-real":         "built: format named previous used: format named previous",
		"make -s test-all":          "built: format named previous used: format named previous",
		"make -s chaos SUITE=large": "built: named previous used:",
		"make -s chaos SUITE=week CANDIDATE=other REFERENCE='current format'": "built: format other previous used: format other previous",
		"ORTHANC_OAUTH_RELEASES='other previous' make -s test-real":           "built: other previous used: other previous",
	} {
		out, err := runWithStandIns(t, makeWithFakeReleases, command)
		if err != nil || !slices.Equal(strings.Fields(out), strings.Fields(want)) {
			t.Errorf("%s: got %q, want %q; error: %v", command, out, want, err)
		}
	}
}
