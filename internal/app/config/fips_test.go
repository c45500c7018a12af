package config

import (
	"crypto/fips140"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

func TestParse_WarnsOnlyOfTheStrictFIPSMode(t *testing.T) {
	testenv.RepeatInFIPSMode(t, "on")
	testenv.RepeatInFIPSMode(t, "only")
	cfg := mustParse(t, withServer("", ""), Options{})
	warns := strings.Contains(warningsOf(cfg), "fips140=only")
	if want := fips140.Enforced(); warns != want || (len(cfg.Degraded) > 0) != want {
		t.Errorf("the warnings are %q, and these degrade the status: %q", warningsOf(cfg), cfg.Degraded)
	}
}
