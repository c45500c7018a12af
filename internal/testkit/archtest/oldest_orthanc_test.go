//go:build linux

package archtest

import (
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

func TestOldestOrthanc_OnlyAClearlyOlderVersionIsRefused(t *testing.T) {
	testenv.RequireCommand(t, "timeout")
	if _, err := runWithStandIns(t, `grep -q 'oldestRevision = 1, 10, 0$' "$0/plugin/abi.go"`); err != nil {
		t.Error("the plugin and the scripts of this test must accept the same versions")
	}
	const preinst = "deploy/debian/orthanc-dicomweb-oauth.preinst"
	for orthanc, isOld := range map[string]bool{
		"echo Orthanc 1.9.7; echo Copyright 2021": true,
		"echo /usr/sbin/Orthanc 1.5.8":            true,
		"echo Orthanc 0.9.6":                      true,
		"echo Orthanc 1.10.0":                     false,
		"echo Orthanc 2.0.0":                      false,
		"echo Orthanc mainline":                   false,
		"echo a wrapper 1.2.3":                    false,
		"exit 127":                                false,
	} {
		for command, wantRefusal := range map[string]bool{
			"scripts/require-recent-orthanc": isOld,
			preinst + " install":             isOld,
			preinst + " upgrade 1.8.0":       false,
		} {
			out, err := runWithStandIns(t, `fake bin/Orthanc "$1"; PATH=$PWD/bin:$PATH sh "$0"/$2`, orthanc, command)
			if (err != nil) != wantRefusal || strings.Contains(out, "too old") != wantRefusal {
				t.Errorf("%s with %q: %v\n%s", command, orthanc, err, out)
			}
		}
	}
}
