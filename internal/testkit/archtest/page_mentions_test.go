package archtest

import (
	"go/ast"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// printedPage matches the path of a page with an optional anchor, as a message, a script or a
// deployment file names it. The first group is the path, and the second the anchor.
var printedPage = regexp.MustCompile(`((?:[a-z]+://)?[\w./-]*\w\.md)\b(?:#([\w-]+))?`)

// shippedExtensions are the kinds of files, other than pages and Go code, that can name a page:
// alert rules, the dashboard, the web page, schemas, units and scripts. Scripts, Makefiles and
// Dockerfiles have no extension.
var shippedExtensions = []string{"", ".css", ".html", ".js", ".json", ".lua", ".service", ".sh", ".socket", ".tpl", ".txt", ".yaml", ".yml"}

// brokenMentions returns the pages and anchors that text names and that do not exist, and the
// number of all mentions.
func (p pageIndex) brokenMentions(text string) (broken []string, mentions int) {
	for _, match := range printedPage.FindAllStringSubmatch(text, -1) {
		name := match[1]
		anchor := match[2]
		if strings.Contains(name, "://") {
			continue
		}
		// A script may put a variable with the path of the checkout in front.
		if _, below, found := strings.Cut(name, "/docs/"); found {
			name = "docs/" + below
		}
		mentions++
		page, exists := p.findPage(name)
		lacksAnchor := anchor != "" && !slices.Contains(page.anchors(), anchor)
		if !exists || lacksAnchor {
			broken = append(broken, match[0])
		}
	}
	return broken, mentions
}

func TestDocs_PagesNamedInShippedFilesExist(t *testing.T) {
	all := loadAllPages(t)
	seen := 0
	for _, extension := range shippedExtensions {
		walkFiles(t, extension, func(name string, text []byte) {
			isDownloaded := strings.HasPrefix(name, "dist/") || strings.Contains(name, "node_modules/")
			if isDownloaded {
				return
			}
			broken, mentions := all.brokenMentions(string(text))
			seen += mentions
			for _, mention := range broken {
				t.Errorf("%s: %s does not exist", name, mention)
			}
		})
	}
	if seen == 0 {
		t.Error("no file names a page; the test no longer checks anything")
	}
}

func TestDocs_PagesNamedInMessagesExist(t *testing.T) {
	all := loadAllPages(t)
	files := token.NewFileSet()
	for _, source := range parseModule(t, files) {
		for node := range ast.Preorder(source.file) {
			literal, isLiteral := node.(*ast.BasicLit)
			if !isLiteral {
				continue
			}
			broken, _ := all.brokenMentions(literal.Value)
			for _, mention := range broken {
				t.Errorf("%s: %s does not exist", files.Position(literal.Pos()), mention)
			}
		}
	}
}

func TestBrokenMentions_FindsMissingPagesAndAnchors(t *testing.T) {
	planted := pageIndex{"docs/install/plugin.md": parsePage("docs/install/plugin.md", "# Plugin\n## Load order\n")}
	const text = `see docs/install/plugin.md#load-order, "$checkout/docs/install/plugin.md", https://example.org/x.md,
		docs/install.md and docs/install/plugin.md#upgrades.`
	broken, mentions := planted.brokenMentions(text)
	want := []string{"docs/install.md", "docs/install/plugin.md#upgrades"}
	if !slices.Equal(broken, want) || mentions != 4 {
		t.Errorf("broken = %v of %d, want %v of 4", broken, mentions, want)
	}
}

// versionsPage ends with the one table that gives the commit of each version. Readers know versions by
// their numbers, so all other text uses those.
const versionsPage = "docs/install/upgrading.md"

func TestDocs_ManualNamesNoReleasedCommit(t *testing.T) {
	list, err := os.ReadFile(filepath.Join(moduleRoot(t), "internal/testkit/compattest/released.txt"))
	if err != nil {
		t.Fatal(err)
	}
	commits := regexp.MustCompile(`(?m)^[0-9a-f]{7}`).FindAllString(string(list), -1)
	if len(commits) == 0 {
		t.Fatal("no commit is released; the test no longer checks anything")
	}
	walkFiles(t, ".md", func(name string, text []byte) {
		page := string(text)
		var table string
		if name == versionsPage {
			page, table, _ = strings.Cut(page, "\n## Versions\n")
		}
		for _, commit := range commits {
			if strings.Contains(page, commit) {
				t.Errorf("%s names the commit %s; name its version instead", name, commit)
			}
			if name == versionsPage && !strings.Contains(table, commit) {
				t.Errorf("the table of versions in %s lacks the released commit %s", name, commit)
			}
		}
	})
}
