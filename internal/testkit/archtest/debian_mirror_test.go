//go:build linux

package archtest

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

// askForMirror gives apt a private configuration and two empty archives in the working directory. It then
// runs the script in $0 with the sources in $1, where TOP stands for that directory.
const askForMirror = `
mkdir -p lists/partial empty
for archive in debian debian-security; do
	index=$archive/dists/stable/main/binary-$(dpkg --print-architecture)
	mkdir -p "$index" && touch "$index/Packages"
	printf '# the mirrors\n\ncopy:%s/\tpriority:1\n' "$PWD/$archive" >"$archive.list"
done
cat >apt.conf <<END
Dir::Etc { Parts "$PWD/empty"; SourceParts "$PWD/empty"; SourceList "$PWD/sources.list"; };
Dir::State::Lists "$PWD/lists"; Dir::Cache "$PWD"; APT::Sandbox::User "$(id -un)";
END
export APT_CONFIG=$PWD/apt.conf
for source in $1; do echo "deb [trusted=yes] ${source/TOP/$PWD} stable main"; done >sources.list
apt-get -qq update >&2
mirror=$("$0")
echo "${mirror/$PWD/TOP}"`

func TestDebianMirror_PrintsAPlainAddress(t *testing.T) {
	testenv.RequireCommand(t, "apt-get")
	for name, sources := range map[string]string{
		"addresses":                 "copy:TOP/debian-security copy:TOP/debian",
		"lists, as in cloud images": "mirror+file://TOP/debian-security.list mirror+file://TOP/debian.list",
	} {
		cmd := exec.CommandContext(t.Context(), "bash", "-ec", askForMirror, filepath.Join(moduleRoot(t), "scripts", "debian-mirror"), sources)
		cmd.Dir = t.TempDir()
		var stderr strings.Builder
		cmd.Stderr = &stderr
		if out, err := cmd.Output(); err != nil || string(out) != "copy:TOP/debian\n" {
			t.Errorf("%s: got %q, %v\n%s", name, out, err, &stderr)
		}
	}
}
