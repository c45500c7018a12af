package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"orthanc-oauth/internal/app/node"
)

// The release packages get their manual pages from this test, which keeps the formatting library
// out of the shipped program.
var manual = flag.String("manual", "", "a folder to which the manual pages are written")

func TestManual_HasAPageForEveryCommand(t *testing.T) {
	t.Parallel()
	dir := *manual
	if dir == "" {
		dir = t.TempDir()
	}
	root, _ := newRootCommand()
	root.DisableAutoGenTag = true
	root.Long += "\n\n# COMMANDS\n"
	for _, cmd := range root.Commands() {
		if cmd.IsAvailableCommand() {
			root.Long += fmt.Sprintf("**%s**\n: %s\n\n", cmd.Name(), cmd.Short)
		}
	}
	must(t, doc.GenManTree(root, &doc.GenManHeader{Section: "1", Source: "orthanc-oauth " + node.Version, Manual: "orthanc-oauth"}, dir))
	var check func(*cobra.Command)
	check = func(cmd *cobra.Command) {
		name := strings.ReplaceAll(cmd.CommandPath(), " ", "-") + ".1"
		page, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil || !strings.Contains(string(page), cmd.Short) {
			t.Errorf("%s: %v, %d bytes", name, err, len(page))
		}
		for _, sub := range cmd.Commands() {
			if sub.IsAvailableCommand() {
				check(sub)
			}
		}
	}
	check(root)
	first, err := os.ReadFile(filepath.Join(dir, "orthanc-oauth.1"))
	must(t, err)
	_, listed, _ := strings.Cut(string(first), "\n.SH COMMANDS\n")
	for _, cmd := range subcommands() {
		if !strings.Contains(listed, cmd.Short) {
			t.Errorf("orthanc-oauth(1) does not say what %s does", cmd.Name())
		}
	}
}
