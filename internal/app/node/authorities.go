package node

import (
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
)

// systemRootsPath stands, among the paths that are watched, for the files in which the system has
// its CA certificates.
const systemRootsPath = "the system's CA certificates"

// systemRoots are those that the system trusts. crypto/x509 reads them once in a process, so
// that a CA which is added to a host would be of no use until a restart.
type systemRoots struct {
	digest [sha256.Size]byte
	pool   atomic.Pointer[x509.CertPool] // nil where none are found: x509 may know better
}

// reloadIfChanged reads the files again if they have changed. While they hold no certificate, as in
// the middle of an update, what was read before stays in use.
func (r *systemRoots) reloadIfChanged() {
	files, digest := r.findFiles()
	if digest == r.digest {
		return
	}
	pool, found := x509.NewCertPool(), false
	for _, name := range files {
		content, _ := os.ReadFile(name) // x509 passes over what it cannot read, too
		found = pool.AppendCertsFromPEM(content) || found
	}
	if found {
		r.pool.Store(pool)
		r.digest = digest
	}
}

// findFiles returns the files that x509 reads on Linux, and a digest that changes with them: the
// first bundle that there is, and all that is in some folders.
func (*systemRoots) findFiles() (files []string, digest [sha256.Size]byte) {
	bundles := []string{
		"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem",
		"/etc/pki/tls/cacert.pem", "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", "/etc/ssl/cert.pem",
	}
	if override := os.Getenv("SSL_CERT_FILE"); override != "" {
		bundles = []string{override}
	}
	folders := []string{"/etc/ssl/certs", "/etc/pki/tls/certs"}
	if override := os.Getenv("SSL_CERT_DIR"); override != "" {
		folders = filepath.SplitList(override)
	}
	h := sha256.New()
	add := func(name string) bool {
		info, err := os.Stat(name)
		if err != nil || !info.Mode().IsRegular() {
			return false
		}
		files = append(files, name)
		fmt.Fprintf(h, "%q %d %d\n", name, info.Size(), info.ModTime().UnixNano())
		return true
	}
	_ = slices.ContainsFunc(bundles, add)
	for _, folder := range folders {
		entries, _ := os.ReadDir(folder) // most systems have one of them
		for _, e := range entries {
			name := filepath.Join(folder, e.Name())
			if target, err := os.Readlink(name); err != nil || strings.Contains(target, "/") { // else it is another's second name
				add(name)
			}
		}
	}
	return files, [sha256.Size]byte(h.Sum(nil))
}

// rebuildTransports makes the ways to all providers and archives anew.
func (n *Node) rebuildTransports() error {
	var errs []error
	for _, s := range n.currentState().servers {
		errs = append(errs, s.reloadCredentials(), s.reloadTransport())
	}
	return errors.Join(errs...)
}
