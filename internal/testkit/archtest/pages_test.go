package archtest

import "testing"

// A page that the README does not link to is a page that readers do not find.
func TestDocs_READMELinksToEveryPage(t *testing.T) {
	linked := map[string]bool{"README.md": true}
	var pages []string
	walkFiles(t, ".md", func(name string, text []byte) {
		pages = append(pages, name)
		if name != "README.md" {
			return
		}
		for _, l := range relativeLinks(name, string(text)) {
			file, _ := l.targetFile()
			linked[file] = true
		}
	})
	for _, name := range pages {
		if !linked[name] {
			t.Errorf("README.md does not link to %s", name)
		}
	}
}
