package archtest

import (
	"bytes"
	"go/doc"
	"go/parser"
	"go/token"
	"strings"
	"testing"
)

// Readers copy an example from its documentation, which shows neither helpers nor other files.
func TestExamples_CanBeCopiedIntoAnotherModule(t *testing.T) {
	count := 0
	walkFiles(t, ".go", func(name string, text []byte) {
		if !bytes.Contains(text, []byte("\nfunc Example")) || !strings.HasSuffix(name, "_test.go") {
			return
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		examples := doc.Examples(file)
		count += len(examples)
		if len(file.Decls) != 1+len(examples) {
			t.Errorf("%s must have only its imports and its examples", name)
		}
		for _, imported := range file.Imports {
			if strings.Contains(imported.Path.Value, "/internal/") {
				t.Errorf("%s imports %s, which another module cannot", name, imported.Path.Value)
			}
		}
		for _, example := range examples {
			if example.Play == nil {
				t.Errorf("%s: Example%s uses a name from another file", name, example.Name)
			}
		}
	})
	if count == 0 {
		t.Error("no example was found")
	}
}
