package main

import (
	"strings"
	"testing"
)

func TestUsageErrors_SayWhatToChange(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"status --user a":                                   "--user requires --password-file",
		"status --password-file a":                          "--password-file requires --user",
		"servers --user a --password-file b --token-file c": "--user and --token-file cannot be used together",
		"init okta --force --update":                        "--force and --update cannot be used together",
		"status --timeout 5":                                "expected: a number with a unit, such as 30s",
		"init entra":                                        `unknown identity provider "entra"; choose one of: azure, google`,
		"init --update --forward false":                     "write --forward=false",
		"init --resend False okta":                          "write --resend=false",
		"init okta --sidecar true":                          "write --sidecar=true",
		"init --update --forward off":                       "write --forward=false",
		"unsent drop --all false":                           "write --all=false",
		"init --name --forward false":                       `unknown identity provider "false"`,
		"keygen file":                                       `unexpected argument "file"`,
	} {
		if got := runCommand(t, "", strings.Fields(line)...); got.code != exitUsage || !strings.Contains(got.errOut, want) {
			t.Errorf("%s: code %d\n%s", line, got.code, got.errOut)
		}
	}
}
