package main

import (
	"errors"
	"time"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/action"
	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
)

// actionTimeout allows an instance 10 s for the token request and 10 s for the archive, plus a
// margin.
const actionTimeout = 25 * time.Second

func newTestCommand() *cobra.Command {
	return newServerActionCommand("test", `Test checks that each instance can use a server. The instance requests a token if it has
none, and uses it to search the archive for a study that does not exist. The test changes
nothing in the archive, so it cannot show that uploads work. Some archives support only uploads,
so a query that fails with a status such as 400, 404 or 405 can pass the test.

A cached token passes even if the identity provider has stopped accepting the secret. To send
the secret, run "orthanc-oauth doctor --pre FILE" with the configuration.

The test uses what the secret files contain now, and waits a few seconds if one has just
changed. It fails if the configuration cannot be loaded, or if the server's settings in it
are not in use yet; run "orthanc-oauth reload" first. With --sidecar, it also fails if a file
has changed since systemd copied it for the service.`, "Test the token and the connection to an archive",
		"0 if every instance has a token and the archive does not reject it, otherwise 1.\nAfter a failed upload, it can stay 1 until an upload has succeeded.")
}

// requireServerArg validates the arguments of a command that needs a server name.
func requireServerArg(_ *cobra.Command, args []string) error {
	if len(args) == 0 {
		return errors.New("the argument SERVER is missing; to list the servers, run: orthanc-oauth servers")
	}
	return nil
}

// newServerActionCommand returns a command that makes instances perform an action on one server.
func newServerActionCommand(name, long, short, exitCodeHelp string) *cobra.Command {
	var opts apiclient.Options
	cmd := opts.ConfigureCommand(&cobra.Command{
		Use:   name + " SERVER [URL...]",
		Short: short,
		Long:  long + "\n\nSERVER is the name of a configured server, as listed by \"orthanc-oauth servers\".",
		Example: "  orthanc-oauth " + name + " archive\n" +
			"  orthanc-oauth " + name + " archive --token-file admin.token http://127.0.0.1:8044 --json",
		Args: requireServerArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			return apiclient.RequestAndPrint(cmd, opts, args[1:], action.OnServer(args[0], name), action.Print)
		},
	}, actionTimeout, exitCodeHelp)
	if name == "test" { // It prints the command resend, which needs these flags.
		opts.AddOrthancAddressFlag(cmd)
	}
	return cmd
}
