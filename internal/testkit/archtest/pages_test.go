package archtest

import "testing"

// Readers find pages through the README, so the README must link to every page.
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
