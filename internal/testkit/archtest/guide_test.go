package archtest

import (
	"path"
	"slices"
	"strings"
	"testing"
	"unicode"
)

// Readers who know the Python plugin's guide, "Distributed Caching for Multi-Instance Deployments",
// will look for its topics. Each of its main headings must have a counterpart in the manual.
func TestGuide_CoversTheHeadingsOfThePythonPluginsGuide(t *testing.T) {
	const guide = "docs/operations/distributed-caching.md"
	const redisPage = "docs/operations/redis.md"
	all := loadAllPages(t)
	for _, h := range []struct{ old, now string }{
		{"Distributed Caching for Multi-Instance Deployments", "#distributed-caching-sharing-tokens-between-instances"},
		{"Overview", "#which-backend"},
		{"Option 1: Redis (Recommended)", redisPage + "#set-it-up"},
		{"Option 2: Memory Cache (Default)", "#which-backend"},
		{"AWS ElastiCache Redis", redisPage + "#amazon-elasticache"},
		{"Azure Cache for Redis", redisPage + "#azure"},
		{"Google Cloud Memorystore", redisPage + "#google-memorystore"},
		{"... Scalability", "#size-of-a-fleet"},
		{"... Failover", "#failures"},
		{"Monitoring", "#monitoring"},
		{"Troubleshooting", "docs/operations/troubleshooting.md#each-instance-requests-its-own-token"},
		{"Security Considerations", "docs/security.md#encryption"},
		{"Migration from Memory to Redis", "#change-the-backend"},
	} {
		name, anchor, _ := strings.Cut(h.now, "#")
		if name == "" {
			name = guide
		}
		if !slices.Contains(all[name].anchors(), anchor) {
			t.Errorf("%q has no successor: %s has no heading #%s", h.old, name, anchor)
		}
	}
}

func TestDocs_EveryAnchorIsAHeading(t *testing.T) {
	all, seen := loadAllPages(t), 0
	walkFiles(t, ".md", func(name string, text []byte) {
		for _, l := range relativeLinks(name, strings.ReplaceAll(string(text), "](#", "]("+path.Base(name)+"#")) {
			file, ok := l.targetFile()
			_, anchor, found := strings.Cut(l.target, "#")
			if page, isPage := all[file]; ok && found && isPage {
				seen++
				if !slices.Contains(page.anchors(), anchor) {
					t.Errorf("%s: %s has no heading #%s", name, file, anchor)
				}
			}
		}
	})
	if seen == 0 {
		t.Error("no link leads to a heading; the test no longer checks anything")
	}
}

// anchors returns the link anchors of a page's headings: in lower case, without punctuation, and
// with hyphens for spaces.
func (p docPage) anchors() (anchors []string) {
	for _, h := range p.headings {
		anchors = append(anchors, strings.Map(func(r rune) rune {
			switch {
			case r == ' ':
				return '-'
			case unicode.IsLetter(r), unicode.IsDigit(r), r == '-', r == '_':
				return unicode.ToLower(r)
			}
			return -1
		}, h.title))
	}
	return anchors
}

func loadAllPages(t *testing.T) pageIndex {
	t.Helper()
	all := make(pageIndex)
	walkFiles(t, ".md", func(name string, text []byte) { all[name] = parsePage(name, string(text)) })
	return all
}
