package main

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/atomicfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
)

// keygenAdvice says how to use a new key. It guesses the key's purpose from the name of the file.
func keygenAdvice(file string) string {
	isForSidecar := machine.IsWindows || machine.IsInSidecarFolder(file)
	switch name := strings.ToLower(filepath.Base(file)); {
	case strings.Contains(name, "gossip") && isForSidecar:
		return "Copy this file to every instance, and set Gossip.SecretKeyFile to its path."
	case strings.Contains(name, "gossip"):
		return "Copy this file to every instance, set Gossip.SecretKeyFile to its path,\nand let Orthanc read it: chown orthanc: " + terminal.ShellArg(file, "file")
	case strings.Contains(name, "admin"), strings.Contains(name, "token"):
		return "Set the sidecar's AdminTokenFile to this file, and pass it to commands with --token-file " + terminal.ShellArg(file, "file")
	}
	return "To learn where this key can be used, see: orthanc-oauth keygen --help"
}

func newKeygenCommand() *cobra.Command {
	var output string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "keygen",
		Short: "Generate a gossip secret, an encryption key or an admin token",
		Long: `Keygen generates a random key (32 bytes, in base64). Use a separate key for each purpose:

  Gossip.SecretKeyFile  the gossip secret; all instances need the same one
  EncryptionKeyFile     encrypts tokens in Redis; all instances need the same one
  AdminTokenFile        the admin token of a sidecar

The file must be readable only by the user that runs Orthanc or the sidecar. To replace the
gossip secret of a running fleet, see "orthanc-oauth keyring --help".`,
		Example: `  orthanc-oauth keygen

  # Write the key to a new file that only its owner can read
  orthanc-oauth keygen --output /etc/orthanc-oauth/gossip.key`,
		Args: terminal.RequireArgsFromUsage,
		RunE: func(cmd *cobra.Command, _ []string) error {
			key := configfile.NewKey()
			var err error
			switch {
			case asJSON:
				return terminal.WriteJSON(cmd.OutOrStdout(), map[string]string{"key": key})
			case output != "":
				// Never replace a file: it may hold a running fleet's key, and this instance would
				// drop out of the fleet.
				err = atomicfile.Write(output, key+"\n", atomicfile.SecretMode, false)
			default:
				_, err = fmt.Fprintln(cmd.OutOrStdout(), key)
			}
			if errors.Is(err, fs.ErrExist) {
				return fmt.Errorf("%s already exists and was not changed; choose another name", output)
			} else if err != nil {
				return fmt.Errorf("cannot write the key: %w", err)
			}
			cmd.PrintErrln(keygenAdvice(output)) // not on standard output, which scripts capture
			return nil
		},
	}
	cmd.Flags().StringVarP(&output, "output", "o", "", "write to this new file, which other users cannot read")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print as a JSON object")
	terminal.MarkFlagsExcludeEachOther(cmd, "output", "json")
	return cmd
}
