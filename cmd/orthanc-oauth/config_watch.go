package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/util/safefile"
)

// configPollInterval is how often the configuration is polled. A change must be seen by two polls,
// so it applies within 5 s, like a changed secret.
const configPollInterval = 2 * time.Second

// configFile is the file or folder from which a sidecar reads its configuration.
type configFile struct {
	path       string
	hangups    <-chan os.Signal // SIGHUP, which requests a reload
	level      *slog.LevelVar   // follows the configured LogLevel
	lastDigest atomic.Value     // configDigest of the last read, even if it failed
}

func (f *configFile) parse(contents []config.File, err error, files *safefile.Steady) (*config.Config, error) {
	f.lastDigest.Store(configDigest(contents, err))
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	return config.ParseFiles(contents, config.Options{Sidecar: true, Expand: true, From: []string{f.path}, Files: files})
}

// load reads the configuration at startup.
func (f *configFile) load() (*config.Config, error) {
	contents, err := config.Read(f.path)
	conf, err := f.parse(contents, err, nil)
	if err == nil {
		f.applyLogLevel(conf)
	}
	return conf, err
}

// reload reads the configuration again for a running sidecar.
func (f *configFile) reload(files *safefile.Steady) (*config.Config, error) {
	contents, err := config.ReadAgain(f.path)
	return f.parse(contents, err, files)
}

func (f *configFile) applyLogLevel(conf *config.Config) { f.level.Set(conf.LogLevel) }

// configDigest hashes the contents of the configuration files, or the error from reading them.
func configDigest(contents []config.File, err error) [sha256.Size]byte {
	return sha256.Sum256(fmt.Appendf(nil, "%s%v", contents, err))
}

// watchConfig reloads the configuration until ctx is done: on every SIGHUP, and when two
// consecutive polls see the same change. A single poll could see a file that is still being
// written. The node logs the outcome of each reload.
func (s *sidecar) watchConfig(ctx context.Context) {
	ticker := time.NewTicker(configPollInterval)
	defer ticker.Stop()
	if info, err := os.Stat(s.file.path); err == nil && !info.IsDir() && !info.Mode().IsRegular() {
		ticker.Stop() // a pipe, for example, cannot be polled
	}
	var previous [sha256.Size]byte
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.file.hangups:
			_, _ = s.node.Reload(ctx)
		case <-ticker.C:
			current := configDigest(config.ReadAgain(s.file.path))
			if s.file.lastDigest.Load() != current && current == previous {
				_, _ = s.node.Reload(ctx)
			}
			previous = current
		}
	}
}

// listenerCertificate holds the last valid certificate from the ListenTLS files.
type listenerCertificate struct {
	conf  config.TLSFiles
	files *safefile.Steady
	pair  atomic.Pointer[tls.Certificate]
}

// loadCertificate loads the ListenTLS certificate. It returns nil if none is configured.
func loadCertificate(conf config.TLSFiles, files *safefile.Steady) (*listenerCertificate, error) {
	if !conf.IsSet() {
		return nil, nil //nolint:nilnil // a listener without TLS
	}
	c := &listenerCertificate{conf: conf, files: files}
	return c, c.load()
}

// maxPEMBytes limits the certificate and key files. A chain of ten certificates has 20 KiB.
const maxPEMBytes = 4 << 20

// load reads the certificate and its key. If only one of them has been renewed so far, it returns
// an error and keeps the old pair.
func (c *listenerCertificate) load() error {
	cert, certErr := c.files.Read(c.conf.CertFile, maxPEMBytes)
	key, keyErr := c.files.Read(c.conf.KeyFile, maxPEMBytes)
	if err := cmp.Or(certErr, keyErr); err != nil {
		return fmt.Errorf("ListenTLS: %w", err)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		// The library's error is not shown, because it describes the content of a key file.
		return errors.New("ListenTLS: the files are not a PEM certificate and its key")
	}
	c.pair.Store(&pair)
	return nil
}

// tlsConfig returns the TLS configuration of a listener, or nil if c is nil. Each new connection
// gets the current certificate.
func (c *listenerCertificate) tlsConfig() *tls.Config {
	if c == nil {
		return nil
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		NextProtos: []string{"http/1.1"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return c.pair.Load(), nil
		},
	}
}

// coversHost reports whether the certificate is valid for a host name.
func (c *listenerCertificate) coversHost(name string) bool {
	return c != nil && c.pair.Load().Leaf.VerifyHostname(name) == nil
}
