package keyring

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"orthanc-oauth/cluster"
	"orthanc-oauth/cmd/orthanc-oauth/internal/atomicfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/secret"
	"orthanc-oauth/internal/util/sanitize"
)

// maxRingKeys is how many secrets a cluster accepts at once.
const maxRingKeys = 3

// Ring is the content of a SecretKeyFile.
type Ring struct {
	cluster      string
	Lines        []string          // keys in base64; the first is used for sending
	fingerprints map[string]string // the fingerprint of each line
}

// Read reads the gossip secrets in file. Their fingerprints depend on clusterName.
func Read(file, clusterName string) (*Ring, error) {
	content, err := configfile.ReadSecretFile(file)
	if err != nil {
		return nil, fmt.Errorf("cannot read the gossip secret: %w", err)
	}
	r := &Ring{cluster: clusterName, fingerprints: map[string]string{}}
	for line := range strings.Lines(string(content)) {
		if line = strings.TrimSpace(line); line != "" {
			r.Lines = append(r.Lines, line)
		}
	}
	if len(r.Lines) == 0 || len(r.Lines) > maxRingKeys {
		return nil, fmt.Errorf("%s contains %d secrets, but a gossip secret file must contain 1 to %d, one per line; check that this is the right file", file, len(r.Lines), maxRingKeys)
	}
	for i, line := range r.Lines {
		key, err := secret.Key(line)
		if err != nil {
			return nil, fmt.Errorf("%s: secret %d is not a valid gossip secret; generate one with: orthanc-oauth keygen", file, i+1)
		}
		f, err := cluster.FingerprintOf(key, clusterName)
		if err != nil {
			return nil, fmt.Errorf("%s: secret %d: %w", file, i+1, err)
		}
		r.fingerprints[line] = f.String()
	}
	return r, nil
}

// indexOf returns the position of the key with the given fingerprint.
func (r *Ring) indexOf(fingerprint string) (int, error) {
	i := slices.IndexFunc(r.Lines, func(line string) bool { return r.fingerprints[line] == fingerprint })
	if i < 0 {
		return i, fmt.Errorf("the file has no secret with the fingerprint %s; \"orthanc-oauth keyring show FILE\" lists the fingerprints", terminal.QuoteUnlessSecret(fingerprint))
	}
	return i, nil
}

// Add appends the secrets of the file in args[0].
func (r *Ring) Add(args []string) error {
	other, err := Read(args[0], r.cluster)
	if err != nil {
		return err
	}
	for _, line := range other.Lines {
		if _, err := r.indexOf(other.fingerprints[line]); err != nil { // skip keys that were already added
			r.Lines, r.fingerprints[line] = append(r.Lines, line), other.fingerprints[line]
		}
	}
	if len(r.Lines) > maxRingKeys {
		return fmt.Errorf("the file would contain %d secrets, but the limit is %d; remove an old one first with \"orthanc-oauth keyring remove FILE FINGERPRINT\"", len(r.Lines), maxRingKeys)
	}
	return nil
}

// MoveToFront makes instances use the secret whose fingerprint is args[0].
func (r *Ring) MoveToFront(args []string) error {
	i, err := r.indexOf(args[0])
	if err == nil {
		r.Lines = slices.Concat(r.Lines[i:i+1], r.Lines[:i], r.Lines[i+1:])
	}
	return err
}

// Remove deletes the secret whose fingerprint is args[0].
func (r *Ring) Remove(args []string) error {
	i, err := r.indexOf(args[0])
	switch {
	case err != nil:
		return err
	case i == 0:
		return errors.New("this secret is in use; first switch to another one with \"orthanc-oauth keyring use FILE FINGERPRINT\"")
	}
	r.Lines = slices.Delete(r.Lines, i, i+1)
	return nil
}

// ReplaceFile writes the ring to its file. The file keeps its owner and group, because the service
// that reads it rarely runs as root.
func (r *Ring) ReplaceFile(cmd *cobra.Command, file string) error {
	old, err := os.Stat(file)
	if err == nil {
		err = atomicfile.Write(file, strings.Join(r.Lines, "\n")+"\n", atomicfile.SecretMode, true)
	}
	if err != nil {
		return fmt.Errorf("cannot write the gossip secrets: %w", err)
	}
	if old.Mode()&0o004 != 0 && !machine.IsWindows { // Windows reports this mode for every file
		advice := "If that excludes Orthanc's user, run: chown orthanc: " + terminal.ShellArg(file, "file")
		if machine.IsInSidecarFolder(file) {
			advice = "Check that the sidecar can still read it."
		}
		cmd.PrintErrf("%s was readable by all users. Now only its owner and group can read it. %s\n", sanitize.Line(file), advice)
	}
	return nil
}

// Print lists the fingerprints.
func (r *Ring) Print(w io.Writer, asJSON bool) error {
	var fingerprints, table []string
	use := "in use"
	for _, line := range r.Lines {
		fingerprints, table = append(fingerprints, r.fingerprints[line]), append(table, r.fingerprints[line]+"  "+use)
		use = "trusted"
	}
	if asJSON {
		return terminal.WriteJSON(w, fingerprints)
	}
	_, err := fmt.Fprintln(w, strings.Join(table, "\n"))
	return err
}
