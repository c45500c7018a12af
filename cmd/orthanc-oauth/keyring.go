package main

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/secret"
	"orthanc-oauth/internal/util/sanitize"
)

// keyBytes is the length of a SecretKey or EncryptionKey, which is that of an AES-256 key.
const keyBytes = 32

const keygenNext = `For a fleet, put the same file on every instance, name it in Gossip.SecretKeyFile,
and let Orthanc read it: chown orthanc: %s
"orthanc-oauth init --peers" does all of this for a new fleet.
`

func newKeygenCommand() *cobra.Command {
	var output string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "keygen",
		Short: "Create a key for Gossip.SecretKey or EncryptionKey",
		Long: `Keygen prints 32 random bytes in base64: a value for Gossip.SecretKey or
EncryptionKey, or the content of the file that SecretKeyFile or
EncryptionKeyFile names. Every instance of a fleet needs the same key. Only the
user that Orthanc runs as may be able to read the file.

To replace a gossip secret without a failed request, see "orthanc-oauth keyring".`,
		Example: `  orthanc-oauth keygen

  # Into a new file that only its owner can read
  orthanc-oauth keygen --output /etc/orthanc-oauth/gossip.key`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			key, file := newKey(), "FILE"
			var err error
			switch {
			case asJSON:
				return writeJSON(cmd.OutOrStdout(), map[string]string{"key": key})
			case output != "":
				file = sanitize.ShellArgOrPlaceholder(output, file)
				// Never replace a file: it may hold a running fleet's key, and this instance would
				// drop out of the fleet.
				err = writeFileDurably(output, key+"\n", secretMode, false)
			default:
				_, err = fmt.Fprintln(cmd.OutOrStdout(), key)
			}
			if err != nil {
				return fmt.Errorf("write key: %w", err)
			}
			cmd.PrintErrf(keygenNext, file) // not on standard output, which scripts capture
			return nil
		},
	}
	cmd.Flags().StringVarP(&output, "output", "o", "", "write to this new file, with mode 0600")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print as a JSON object")
	cmd.MarkFlagsMutuallyExclusive("output", "json")
	return cmd
}

func newKey() string {
	key := make([]byte, keyBytes)
	rand.Read(key)
	return base64.StdEncoding.EncodeToString(key)
}

// maxRingKeys is how many secrets a cluster accepts at once.
const maxRingKeys = 3

func newKeyringCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "keyring",
		Short: "Replace the gossip secret without a failed request",
		Long: `Keyring edits a SecretKeyFile. The file holds up to three gossip secrets, one per line: the
first is used for sending, all are accepted. Running instances read it again within seconds.

Replace a secret in three steps, each on all instances before the next: add the new one,
use it, remove the old one. After each step, "orthanc-oauth members" must show the same
SECRETS for every member.`,
		Example: `  orthanc-oauth keygen --output new.key
  orthanc-oauth keyring add gossip.key new.key      # everywhere
  orthanc-oauth keyring use gossip.key 5f0c3a1e     # everywhere
  orthanc-oauth keyring remove gossip.key 90b1d2c4  # everywhere`,
		Args: cobra.NoArgs, // otherwise a misspelled subcommand would succeed
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.PersistentFlags().String("cluster-name", "default", "Gossip.ClusterName, which the fingerprints depend on")
	cmd.AddCommand(
		newKeyringSubcommand("show FILE", "Print the fingerprints of the ring, the one in use first", func(r *keyRing, _ []string) error { return nil }),
		newKeyringSubcommand("add FILE NEWKEYFILE", "Accept another secret", (*keyRing).add),
		newKeyringSubcommand("use FILE FINGERPRINT", "Use this secret for sending", (*keyRing).use),
		newKeyringSubcommand("remove FILE FINGERPRINT", "Accept a secret no longer", (*keyRing).remove),
	)
	return cmd
}

// newKeyringSubcommand returns a command that applies change to a key ring file and prints the
// resulting ring.
func newKeyringSubcommand(use, short string, change func(r *keyRing, args []string) error) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:     use,
		Short:   short,
		Example: "  orthanc-oauth keyring " + strings.NewReplacer("NEWKEYFILE", "new.key", "FINGERPRINT", "5f0c3a1e", "FILE", "gossip.key").Replace(use),
		Args:    requireArgsFromUsage,
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := readRing(args[0], cmd.Flag("cluster-name").Value.String())
			if err != nil {
				return err
			}
			before := slices.Clone(r.lines)
			if err = change(r, args[1:]); err == nil && !slices.Equal(r.lines, before) {
				err = r.write(cmd, args[0])
			}
			if err != nil {
				return err
			}
			return r.print(cmd.OutOrStdout(), asJSON)
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON array of the fingerprints")
	return cmd
}

// keyRing is the content of a SecretKeyFile.
type keyRing struct {
	cluster      string
	lines        []string          // keys in base64; the first is used for sending
	fingerprints map[string]string // the fingerprint of each line
}

func readRing(file, clusterName string) (*keyRing, error) {
	content, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("read key ring: %w", err)
	}
	r := &keyRing{cluster: clusterName, fingerprints: map[string]string{}}
	for line := range strings.Lines(string(content)) {
		if line = strings.TrimSpace(line); line != "" {
			r.lines = append(r.lines, line)
		}
	}
	if len(r.lines) == 0 || len(r.lines) > maxRingKeys {
		return nil, fmt.Errorf("%s holds %d keys; allowed: 1 to %d", file, len(r.lines), maxRingKeys)
	}
	for i, line := range r.lines {
		key, err := secret.Key(line)
		if err != nil {
			return nil, fmt.Errorf("%s, key %d: not a key; make one with: orthanc-oauth keygen", file, i+1)
		}
		f, err := cluster.FingerprintOf(key, clusterName)
		if err != nil {
			return nil, fmt.Errorf("%s, key %d: %w", file, i+1, err)
		}
		r.fingerprints[line] = f.String()
	}
	return r, nil
}

// indexOf returns the position of the key with the given fingerprint.
func (r *keyRing) indexOf(fingerprint string) (int, error) {
	i := slices.IndexFunc(r.lines, func(line string) bool { return r.fingerprints[line] == fingerprint })
	if i < 0 {
		return i, fmt.Errorf("no key with the fingerprint %q in the ring; see: orthanc-oauth keyring show", fingerprint)
	}
	return i, nil
}

func (r *keyRing) add(args []string) error {
	other, err := readRing(args[0], r.cluster)
	if err != nil {
		return err
	}
	for _, line := range other.lines {
		if _, err := r.indexOf(other.fingerprints[line]); err != nil { // skip keys that were already added
			r.lines, r.fingerprints[line] = append(r.lines, line), other.fingerprints[line]
		}
	}
	if len(r.lines) > maxRingKeys {
		return fmt.Errorf("the ring would hold %d keys; allowed: at most %d: remove one first", len(r.lines), maxRingKeys)
	}
	return nil
}

func (r *keyRing) use(args []string) error {
	i, err := r.indexOf(args[0])
	if err == nil {
		r.lines = slices.Concat(r.lines[i:i+1], r.lines[:i], r.lines[i+1:])
	}
	return err
}

func (r *keyRing) remove(args []string) error {
	i, err := r.indexOf(args[0])
	switch {
	case err != nil:
		return err
	case i == 0:
		return errors.New("this key is in use: make another the first one before, with: orthanc-oauth keyring use")
	}
	r.lines = slices.Delete(r.lines, i, i+1)
	return nil
}

// write replaces the file but keeps its owner and group, because the service that reads it rarely
// runs as root.
func (r *keyRing) write(cmd *cobra.Command, file string) error {
	old, err := os.Stat(file)
	if err == nil {
		err = writeFileDurably(file, strings.Join(r.lines, "\n")+"\n", secretMode, true)
	}
	if err != nil {
		return fmt.Errorf("write key ring: %w", err)
	}
	if old.Mode()&0o004 != 0 {
		cmd.PrintErrf("%s could be read by every user, and is now for its owner and group alone; if the service is neither: chown orthanc: %s\n", sanitize.Line(file), sanitize.ShellArgOrPlaceholder(file, "file"))
	}
	return nil
}

func (r *keyRing) print(w io.Writer, asJSON bool) error {
	var fingerprints, table []string
	use := "in use"
	for _, line := range r.lines {
		fingerprints, table = append(fingerprints, r.fingerprints[line]), append(table, r.fingerprints[line]+"  "+use)
		use = "trusted"
	}
	if asJSON {
		return writeJSON(w, fingerprints)
	}
	_, err := fmt.Fprintln(w, strings.Join(table, "\n"))
	return err
}
