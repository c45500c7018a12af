//go:build linux

package archtest

import (
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// makeOnAFakeMachine runs make in a copy of the Makefile, as a user with sudo on a Debian that lacks all packages.
// $1 changes that machine. Every program is a stand-in, so nothing is built or installed.
const makeOnAFakeMachine = `
cp "$0/Makefile" "$0/VERSION" . && cp "$0/scripts/install-deps" "$0/scripts/require-recent-orthanc" scripts
real make cat grep rm sed
for program in bin/go bin/g++ bin/apt-get bin/sudo bin/dpkg-query bin/curl scripts/orthanc-chroot; do fake $program true; done
for program in lab demo; do fake build/orthanc-oauth-$program 'echo "RAN $*"; exit ${RESULT:-0}'; done
fake bin/Orthanc 'echo Orthanc ${VERSION_OF_ORTHANC:-1.10.0}'
fake bin/id 'echo 1000'
fake bin/nm 'printf " T OrthancPlugin%s\n" Initialize Finalize GetName GetVersion'
eval "$1"
PATH=$PWD/bin make -s $2`

func TestMake_FallsBackToSidecarsOnlyWithoutAUsableOrthanc(t *testing.T) {
	testenv.RequireCommand(t, "make")
	const orthancs, sidecars, nothing = "orthancs", "sidecars", ""
	const oldOrthanc = "export VERSION_OF_ORTHANC=1.9.7"
	runs := map[string]map[string]string{
		"demo":       {orthancs: "RAN demo --orthanc", sidecars: "RAN demo --backend"},
		"playground": {orthancs: "RAN playground --backend", sidecars: "RAN playground --sidecars"},
	}
	for name, c := range map[string]struct {
		change, suffix, want string
		fails                bool
	}{
		"installable":            {want: orthancs},
		"installed, no sudo":     {change: "rm bin/sudo; fake bin/dpkg-query 'echo install ok installed'", want: orthancs},
		"no sudo":                {change: "rm bin/sudo", want: sidecars},
		"sudo refuses":           {change: "fake bin/sudo false", want: sidecars},
		"the installation fails": {change: `fake bin/sudo '[ "$4" != install ]'`, want: sidecars},
		"the build fails":        {change: `fake bin/go '[ "$CGO_ENABLED" != 1 ]'`, want: nothing, fails: true},
		"the Orthancs fail":      {change: "export RESULT=1", want: orthancs, fails: true},
		"the sidecars fail":      {change: "rm bin/sudo; export RESULT=1", want: sidecars, fails: true},
		"Orthancs are required":  {change: "rm bin/sudo", suffix: "-orthancs", want: nothing, fails: true},
		"an Orthanc is named":    {change: "rm bin/sudo", suffix: " ORTHANC=sid", want: nothing, fails: true},
		"old":                    {change: oldOrthanc, want: sidecars},
		"old once installed":     {change: `fake bin/sudo ': >installed'; fake bin/Orthanc '[ -e installed ] && echo Orthanc 1.5.8'`, want: sidecars},
		"old, but required":      {change: oldOrthanc, suffix: "-orthancs", want: nothing, fails: true},
		"old, another is named":  {change: oldOrthanc, suffix: " ORTHANC=sid", want: orthancs},
	} {
		for target, lines := range runs {
			out, err := runWithStandIns(t, makeOnAFakeMachine, c.change, target+c.suffix)
			ran := nothing
			for kind, line := range lines {
				if strings.Contains(out, line) {
					ran += kind
				}
			}
			announcesSidecars := strings.Contains(out, "runs sidecars in place of")
			if ran != c.want || (err != nil) != c.fails || announcesSidecars != (c.want == sidecars) {
				t.Errorf("%s: make %s ran %q, want %q; error: %v\n%s", name, target, ran, c.want, err, out)
			}
		}
	}
}
