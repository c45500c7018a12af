// Package bundle creates support bundles: compressed tar archives that describe instances to
// somebody outside the hospital. Secrets and the names of users and patients are removed from every
// file. The doctor command and the bundle route both use it.
package bundle

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// RouteFiles returns the names of the files that hold the response of an admin route. Each is named
// after its route.
func RouteFiles() []string {
	return []string{"status.json", "servers.json", "cluster.json", "failures.json", "configuration.json", "metrics.txt"}
}

// Pack redacts the files, which are given by their paths, and returns them as a .tar.gz archive.
func Pack(files map[string][]byte) ([]byte, error) {
	var packed bytes.Buffer
	zipped := gzip.NewWriter(&packed)
	archive := tar.NewWriter(zipped)
	var err error
	for _, name := range slices.Sorted(maps.Keys(files)) {
		err = errors.Join(err, addFile(archive, name, redactFile(files[name])))
	}
	if err = errors.Join(err, archive.Close(), zipped.Close()); err != nil {
		return nil, fmt.Errorf("cannot create the support bundle: %w", err)
	}
	return packed.Bytes(), nil
}

func addFile(archive *tar.Writer, name string, content []byte) error {
	header := &tar.Header{Name: "orthanc-oauth/" + name, Mode: 0o600, Size: int64(len(content)), ModTime: time.Now()}
	if err := archive.WriteHeader(header); err != nil {
		return err
	}
	_, err := archive.Write(content)
	return err
}
