package hint

import (
	"slices"
	"testing"
)

func TestCommand_KeepsItsWordsInJSON(t *testing.T) {
	for line, want := range map[string]Command{
		`orthanc-oauth verify pacs --since 7d`:           {"verify", "pacs", "--since", "7d"},
		`orthanc-oauth resend 'Jo'\''s  PACS' ''`:        {"resend", "Jo's  PACS", ""},
		`orthanc-oauth status --sidecar='C:\a b' '$(x)'`: {"status", `--sidecar=C:\a b`, "$(x)"},
	} {
		var got Command
		if err := got.UnmarshalText([]byte(line)); err != nil || !slices.Equal(got, want) || want.String() != line {
			t.Errorf("%s is read as %q (%v), and written as %s", line, []string(got), err, want)
		}
	}
}
