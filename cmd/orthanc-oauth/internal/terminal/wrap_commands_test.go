package terminal

import "testing"

func TestWrapCommands_KeepsACommandPasteable(t *testing.T) {
	for text, want := range map[string]string{
		"  run --user admin":                        "  run --user admin",
		"  run --wait --user admin http://a:1":      "  run --wait \\\n    --user admin \\\n    http://a:1",
		`  curl -d '{"a": 1, "b": 2}' host`:         "  curl -d \\\n    '{\"a\": 1, \"b\": 2}' \\\n    host",
		"  run one two three four five \\\n    six": "  run one two three \\\n    four five \\\n    six",
		"  # a comment that is far too long":        "  # a comment that is\n  # far too long",
	} {
		if got := WrapCommands(text, `\`, 24); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}
}
