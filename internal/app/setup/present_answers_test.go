package setup

import (
	"encoding/json"
	"testing"
)

// Whatever init has written, an update offers the same method and the same answers.
func TestPresentAnswer_ReversesEveryMethod(t *testing.T) {
	for _, p := range Providers() {
		for _, m := range p.Methods {
			isAsked := func(q Question) bool {
				return q.Name != peersQuestion.Name && (q.Name != TokenEndpointFlag || !q.FlagOnly)
			}
			written := Answers{}
			for _, q := range m.Questions {
				if isAsked(q) {
					addExample(t, written, q, q.Example)
				} else {
					written[q.Name] = written.Expand(q.Default)
				}
			}
			text, err := json.Marshal(m.Section("archive", written))
			if err != nil {
				t.Fatal(err)
			}
			file, err := ParseConfigFile(string(text))
			if err != nil {
				t.Fatal(err)
			}
			if got := file.PresentMethod("archive", p, p.Methods); got.Name != m.Name {
				t.Errorf("%s %s: the method is %s", p.Name, m.Name, got.Name)
			}
			known := Answers{}
			for _, q := range m.Questions {
				if !isAsked(q) {
					continue
				}
				if got := file.PresentAnswer("archive", m, q, known); got != q.Example {
					t.Errorf("%s %s: --%s is %q, want %q", p.Name, m.Name, q.Name, got, q.Example)
				}
				addExample(t, known, q, q.Example)
			}
		}
	}
}

// addExample adds an answer without reading the file that it may name.
func addExample(t *testing.T, answers Answers, q Question, answer string) {
	t.Helper()
	if q.Kind >= File {
		answers[q.Name] = answer
	} else if err := answers.Add(q, answer); err != nil {
		t.Fatal(err)
	}
}
