package orthancjson

import "testing"

func TestTokenAt_FindsTheFirstToken(t *testing.T) {
	for _, c := range []struct {
		token, rest string
		kind        Kind
	}{
		{"\ufeff", "{}", Space},
		{"// a \"comment\"\n", "1", Comment},
		{"// a carriage return\r", "1\n", Comment},
		{"// the last line", "", Comment},
		{"/*/ } */", "*/", Comment},
		{`"a \" // ${b} \\"`, `"`, String},
		{"+060.e-1", ",", Number},
		{`${PORT:-"1"}`, "}", Variable},
		{"[", "[", Punctuation},
		{"t", "rue", Other},
		{"/", " /", Other},
		{`"open \"`, "", Unclosed},
		{"/* open", "", Unclosed},
		{"${${${", "", Unclosed},
	} {
		want := Token{Kind: c.kind, Start: 1, End: 1 + len(c.token)}
		if got := TokenAt([]byte(" "+c.token+c.rest), 1); got != want {
			t.Errorf("%q: got %+v, want %+v", c.token+c.rest, got, want)
		}
	}
}
