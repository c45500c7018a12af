//go:build linux

package archtest

import (
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// makeWithAFakeGo runs the commands in $1 with a copy of the Makefile. The stand-in for Go prints its settings.
// It is newer than the toolchain in go.mod unless INSTALLED_GO is set, and has a C compiler unless NO_CC is set.
const makeWithAFakeGo = `
cp "$0/Makefile" "$0/VERSION" . && cp "$0/scripts/with-release-go" scripts && echo 'toolchain go1.26.1' >go.mod
mkdir deploy
for program in scripts/install-deps scripts/require-recent-orthanc scripts/require-clone; do fake $program true; done
fake bin/nm 'printf " T OrthancPlugin%s\n" Initialize Finalize GetName GetVersion'
fake bin/go 'case "$1 $2" in
	"env GOFLAGS") exec echo "${GOFLAGS:-$SAVED_FLAGS}" ;;
	"env CXX") exec echo "${CXX:-true}" ;;
	"env GOTOOLCHAIN") exec echo "${GOTOOLCHAIN:-auto}" ;;
	"env GOVERSION") case $GOTOOLCHAIN in go*) exec echo $GOTOOLCHAIN ;; *) exec echo ${INSTALLED_GO:-go1.99.0} ;; esac ;;
	install*) tool=${2%@*}; cp deploy/release "$GOBIN/${tool##*/}" ;;
esac
echo "$1 cgo=$CGO_ENABLED [$GOFLAGS] $*"
[ "$CGO_ENABLED$NO_CC" != 11 ]'
fake deploy/release 'echo "uses $(go env GOVERSION) [$GOFLAGS]"'
after_demo() { fake build/orthanc-oauth-demo true; "$@"; }
PATH=$PWD/bin:$PATH
eval "$1"`

func TestMake_ChoosesTheSettingsOfGo(t *testing.T) {
	testenv.RequireCommand(t, "make")
	ours, err := runWithStandIns(t, makeWithAFakeGo, "make -s build-flags")
	if err != nil || !strings.Contains(ours, "-buildvcs=false") {
		t.Fatalf("make build-flags: %v\n%s", err, ours)
	}
	const debug = `GOFLAGS="'-buildvcs=true' '-gcflags=all=-N -l' -buildvcs"`
	const withDebug = "build cgo=1 [OURS '-gcflags=all=-N -l']"
	const static, dynamic = "run cgo=0 [OURS]", "run cgo=1 [-buildmode=pie OURS]"
	for name, c := range map[string]struct{ commands, want string }{
		"a nested make":                   {"after_demo make demo", "build cgo=1 [OURS]"},
		"the user's flags":                {"after_demo env " + debug + " make demo", withDebug},
		"flags on the command line":       {"after_demo make demo " + debug, withDebug},
		"flags from go env -w":            {"after_demo env SAVED_FLAGS=-p=1 make demo", "build cgo=1 [OURS -p=1]"},
		"a pattern for tests":             {`make test PKG="./a -run 'A\$|B'"`, "./a -run A$|B\n"},
		"tests after a demo":              {"after_demo make test", dynamic},
		"tests without a C compiler":      {"after_demo env NO_CC=1 make test", static},
		"static tests on request":         {"after_demo make test TEST_LINK=static", static},
		"dynamic tests on request":        {"make test TEST_LINK=dynamic", dynamic},
		"the program stays static":        {"after_demo make test build/orthanc-oauth", "build cgo=0 [OURS]"},
		"tools":                           {"make linters " + debug, "install cgo=0 [OURS]"},
		"a release":                       {"make release " + debug, "uses go1.26.1 [OURS]"},
		"the scan":                        {"make vuln " + debug, "uses go1.26.1 [OURS]"},
		"a release with the installed Go": {"GOTOOLCHAIN=local make release", "uses go1.99.0 [OURS]\nWarning"},
		"the scan with the installed Go":  {"GOTOOLCHAIN=local make vuln", "uses go1.99.0 [OURS]\nWarning"},
	} {
		out, err := runWithStandIns(t, makeWithAFakeGo, c.commands)
		out = strings.ReplaceAll(out, strings.TrimSpace(ours), "OURS")
		if err != nil || !strings.Contains(out, c.want) {
			t.Errorf("%s: want %q; error: %v\n%s", name, c.want, err, out)
		}
	}
}

func TestMake_AsksForACXXCompilerOnlyForThePlugin(t *testing.T) {
	testenv.RequireCommand(t, "make")
	for commands, isRefused := range map[string]bool{
		"CXX=missing make build":                               true,
		"CXX='true -O2' make build/libOrthancDicomWebOAuth.so": false, // CXX may contain arguments.
		"after_demo env CXX=missing make test":                 false,
	} {
		out, err := runWithStandIns(t, makeWithAFakeGo, commands)
		hasCompiled := strings.Contains(out, " cgo=")
		if (err != nil) != isRefused || hasCompiled == isRefused || strings.Contains(out, "install the package g++") != isRefused {
			t.Errorf("%s: %v\n%s", commands, err, out)
		}
	}
}

func TestMake_SaysThatGoIsTooOld(t *testing.T) {
	testenv.RequireCommand(t, "make")
	for commands, isTooOld := range map[string]bool{
		"INSTALLED_GO=go1.19.8 make test":  true,
		"INSTALLED_GO=go1.20 make test":    true,
		"INSTALLED_GO=go1.21.0 make test":  false, // It downloads the toolchain of go.mod.
		"INSTALLED_GO=go1.19.8 make":       false,
		"INSTALLED_GO=go1.19.8 make clean": false,
	} {
		out, err := runWithStandIns(t, makeWithAFakeGo, commands)
		if (err != nil) != isTooOld || strings.Contains(out, "Install Go 1.27 or newer") != isTooOld {
			t.Errorf("%s: %v\n%s", commands, err, out)
		}
	}
}
