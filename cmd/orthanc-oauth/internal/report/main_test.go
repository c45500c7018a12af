package report

import (
	"context"
	"io"
	"testing"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/util/sanitize"
)

func TestMain(m *testing.M) {
	testenv.ClearEnvironment()
	m.Run()
}

// connected returns a stream that completes commands like that of a command which was given these addresses.
func connected(out io.Writer, width int, addresses ...string) io.Writer {
	root := &cobra.Command{Use: "orthanc-oauth"}
	add := func(parent *cobra.Command, use string, flags ...string) *cobra.Command {
		cmd := &cobra.Command{Use: use}
		for _, flag := range append(flags, "password-file") {
			cmd.Flags().String(flag, "", "")
		}
		parent.AddCommand(cmd)
		return cmd
	}
	add(root, "reload [URL...]")
	add(root, "resend [SERVER] [URL...]")
	add(root, "verify SERVER [URL]", "since")
	unsent := add(root, "unsent [URL...]", "server")
	for _, action := range []string{"resend", "drop", "acknowledge"} {
		add(unsent, action+" [URL...]", "server", "study")
	}
	root.SetOut(sanitize.Writer{To: terminal.Screen{Writer: out, Width: width}})
	unsent.SetContext(context.Background())
	terminal.Connect(unsent, addresses)
	return unsent.OutOrStdout()
}
