package sanitize

import (
	"bytes"
	"encoding/json"
	"testing"
)

func TestLine_EscapesControlCharacters(t *testing.T) {
	for text, want := range map[string]string{
		"Müller, 東京 <b>=1+1":          "Müller, 東京 <b>=1+1",
		"a\x1b[2J\n\tb":               `a\u001b[2J\u000a\u0009b`,
		"\u009b2J\u202eb\u200b\ufeff": `\u009b2J\u202eb\u200b\ufeff`,
		"\U000e0001":                  `\udb40\udc01`,
		"a\x9b\xffb":                  "a\ufffdb",
	} {
		if got := Line(text); got != want {
			t.Errorf("%q becomes %q, want %q", text, got, want)
		}
	}
}

func TestWriter_KeepsTheValuesOfJSON(t *testing.T) {
	const value = "a\x1b\u009b\u202e\U000e0001\n\"b\""
	text, err := json.MarshalIndent(value, "", "\t")
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	n, err := Writer{&out}.Write(text)
	if err != nil || n != len(text) || out.String() != Lines(out.String()) {
		t.Errorf("%d, %v: %q", n, err, out.String())
	}
	var got string
	if err := json.Unmarshal(out.Bytes(), &got); err != nil || got != value {
		t.Errorf("%q, %v", got, err)
	}
}

func TestShellArgOrPlaceholder_ReplacesUnsafeText(t *testing.T) {
	for text, plain := range map[string]bool{
		"orthanc@hospital.example": true, "https://a.example:8042/dicom-web/": true, "a=b+c-d_e": true,
		"": false, "-rf": false, "a b": false, "$(id)": false, "a;b": false, "a,b": false, "a%b": false, "~/a": false, "a\nb": false, "a\n": false, "*": false, "é": false, "'a'": false,
	} {
		want := "CLIENT-ID"
		if plain {
			want = text
		}
		if got := ShellArgOrPlaceholder(text, "client-id"); got != want {
			t.Errorf("%q becomes %q", text, got)
		}
	}
}
