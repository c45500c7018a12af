package main

import (
	"slices"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/keyring"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
)

func newKeyringCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "keyring",
		Short: "Replace the gossip secret without interrupting transfers",
		Long: `Keyring edits the file in Gossip.SecretKeyFile. The file contains up to three gossip secrets,
one per line. An instance encrypts its messages with the first secret and accepts all of them.
Running instances apply a change within seconds.

Replace a secret in three steps: add the new secret, use it, and remove the old one. Finish
each step on all instances before you start the next. After each step, check that
"orthanc-oauth members" shows the same SECRETS for every member.`,
		Example: `  orthanc-oauth keygen --output new.key
  orthanc-oauth keyring add gossip.key new.key      # on every instance
  orthanc-oauth keyring use gossip.key 5f0c3a1e     # on every instance
  orthanc-oauth keyring remove gossip.key 90b1d2c4  # on every instance`,
		Args: terminal.RequireSubcommand("keyring command"),
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.PersistentFlags().String("cluster-name", "default", "your Gossip.ClusterName, if you have set one; the fingerprints depend on it")
	cmd.AddCommand(
		newKeyringSubcommand("show FILE", "  orthanc-oauth keyring show gossip.key", "List the fingerprints of the secrets, starting with the one in use", func(r *keyring.Ring, _ []string) error { return nil }),
		newKeyringSubcommand("add FILE NEWKEYFILE", "  orthanc-oauth keyring add gossip.key new.key", "Add a secret, so that instances accept it", (*keyring.Ring).Add),
		newKeyringSubcommand("use FILE FINGERPRINT", "  orthanc-oauth keyring use gossip.key 5f0c3a1e", "Make instances encrypt their messages with this secret", (*keyring.Ring).MoveToFront),
		newKeyringSubcommand("remove FILE FINGERPRINT", "  orthanc-oauth keyring remove gossip.key 90b1d2c4", "Remove a secret, so that instances stop accepting it", (*keyring.Ring).Remove),
	)
	return cmd
}

// newKeyringSubcommand returns a command that applies change to a key ring file and prints the
// resulting ring.
func newKeyringSubcommand(use, example, short string, change func(r *keyring.Ring, args []string) error) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:     use,
		Short:   short,
		Example: example,
		Args:    terminal.RequireArgsFromUsage,
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := keyring.Read(args[0], cmd.Flag("cluster-name").Value.String())
			if err != nil {
				return err
			}
			before := slices.Clone(r.Lines)
			if err = change(r, args[1:]); err == nil && !slices.Equal(r.Lines, before) {
				err = r.ReplaceFile(cmd, args[0])
			}
			if err != nil {
				return err
			}
			return r.Print(cmd.OutOrStdout(), asJSON)
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON array of the fingerprints")
	return cmd
}
