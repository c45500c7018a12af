package redis_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/testkit/doctest"
)

const docsFile = "../../docs/operations/redis.md"

// TestDocs_RulesAreThoseTested checks that docs/operations/redis.md shows the ACL
// rules that the deployment tests use.
func TestDocs_RulesAreThoseTested(t *testing.T) {
	raw, err := os.ReadFile(docsFile)
	if err != nil {
		t.Fatal(err)
	}
	page := string(raw)
	rules := strings.NewReplacer(">canary", ">password", prefix, redis.DefaultPrefix).Replace(strings.Join(minimalACL, " "))
	for mark, want := range map[string]string{
		"acl":         "```\n" + rules + "\n```\n",
		"acl cluster": "```\n" + strings.Join(clusterACL, " ") + "\n```\n",
	} {
		before, rest, found := strings.Cut(page, "<!-- "+mark+" -->\n")
		_, after, ended := strings.Cut(rest, "\n\n")
		if !found || !ended {
			t.Fatalf("the document has no section for %q", mark)
		}
		page = before + "<!-- " + mark + " -->\n" + want + "\n" + after
	}
	doctest.CheckFile(t, docsFile, page)
}

// An operator whose ACL is too narrow learns from the log which commands to allow.
func TestHint_ForADeniedCommandListsAllRequiredCommands(t *testing.T) {
	words := strings.FieldsFunc(redis.Hint("denied"), func(r rune) bool { return r != '-' && (r < 'a' || r > 'z') })
	for _, rule := range minimalACL {
		if command, allowed := strings.CutPrefix(rule, "+"); allowed && !slices.Contains(words, command) {
			t.Errorf("the hint does not name %s", command)
		}
	}
}
