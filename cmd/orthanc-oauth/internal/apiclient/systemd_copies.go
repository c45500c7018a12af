package apiclient

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/util/safefile"
	"orthanc-oauth/internal/util/wording"
)

// The systemd service reads copies of its files, and may not open the originals. A command that runs as root
// on the same machine can read both. It compares their contents, because a moved file keeps its old date.

// maxCopyBytes is systemd's limit for the size of a credential.
const maxCopyBytes = 1 << 20

// ServiceCopies is the result of comparing the copies of a sidecar's service with their originals.
type ServiceCopies struct {
	Changed []string // the originals that differ from their copies
	// AreCurrent says that every copy equals its original. It is false if some could not be compared.
	AreCurrent bool

	unit string
}

// Problem describes the changed files.
func (s ServiceCopies) Problem() string {
	return wording.WithVerb(s.Changed, "has", "have") + " changed since the service started, and the service still uses systemd's earlier copy"
}

// Advice says how to make the service use the changed files.
func (s ServiceCopies) Advice() string {
	return "run systemctl restart " + s.unit + ", then repeat this command; do not delete the old secret until it passes"
}

// CompareServiceCopies compares the files of a sidecar on this machine with the copies that its service uses.
// It returns the zero value for any other instance.
func (c *Client) CompareServiceCopies(ctx context.Context, instance string) ServiceCopies {
	configFile := c.options.localConfigOf(instance)
	var status diagnosis.Status
	if configFile == "" || !c.Get(ctx, instance, "status", &status).Succeeded() || status.CredentialsDirectory == "" {
		return ServiceCopies{}
	}
	return compareCopies(status.CredentialsDirectory, filepath.Dir(configFile))
}

// localConfigOf returns the configuration file of an instance if that is a sidecar on this machine, or "".
func (o Options) localConfigOf(instance string) string {
	if o.sidecarConfig != "" {
		return o.sidecarConfig
	}
	_, local, _ := o.resolveLocalSidecar(machine.DefaultSidecarConfig()) // After an error, the list is empty.
	if slices.Contains(local, strings.Replace(instance, "//localhost:", "//127.0.0.1:", 1)) {
		return machine.DefaultSidecarConfig()
	}
	return ""
}

// compareCopies compares each file in the folder copies with the file of the same name in originals.
func compareCopies(copies, originals string) ServiceCopies {
	entries, err := os.ReadDir(copies)
	result := ServiceCopies{AreCurrent: err == nil, unit: "orthanc-oauth"}
	if unit, isUnit := strings.CutSuffix(filepath.Base(copies), ".service"); isUnit {
		result.unit = unit
	}
	var files safefile.Reader
	for _, entry := range entries {
		path := filepath.Join(originals, entry.Name())
		copied, copyErr := files.Read(filepath.Join(copies, entry.Name()), maxCopyBytes)
		original, err := files.Read(path, maxCopyBytes)
		isPlaceholder := safefile.IsMissing(path) && len(bytes.TrimSpace(copied)) == 0 // The unit sets one for an optional file.
		switch {
		case copyErr == nil && isPlaceholder:
		case errors.Join(copyErr, err) != nil:
			result.AreCurrent = false
		case !bytes.Equal(copied, original):
			result.AreCurrent = false
			result.Changed = append(result.Changed, path)
		}
	}
	return result
}
