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

// configPollInterval is how often the configuration is looked at. Two looks find a change,
// so that it is in use within 5 s, as changed secrets are.
const configPollInterval = 2 * time.Second

// configFile is the file, or the folder of files, that a sidecar runs from.
type configFile struct {
	path       string
	hangups    <-chan os.Signal // each says that it has changed
	level      *slog.LevelVar   // of the log, which goes by what the file says
	lastDigest atomic.Value     // digest of what was read last, whatever came of it
}

func (f *configFile) parse(contents []config.File, err error, files *safefile.Steady) (*config.Config, error) {
	f.lastDigest.Store(configDigest(contents, err))
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	return config.ParseFiles(contents, config.Options{Sidecar: true, Expand: true, From: []string{f.path}, Files: files})
}

// load reads the file for the first time.
func (f *configFile) load() (*config.Config, error) {
	contents, err := config.Read(f.path)
	conf, err := f.parse(contents, err, nil)
	if err == nil {
		f.applyLogLevel(conf)
	}
	return conf, err
}

// reload reads it for a sidecar that runs.
func (f *configFile) reload(files *safefile.Steady) (*config.Config, error) {
	contents, err := config.ReadAgain(f.path)
	return f.parse(contents, err, files)
}

func (f *configFile) applyLogLevel(conf *config.Config) { f.level.Set(conf.LogLevel) }

// configDigest is that of what the file holds, or of why it cannot be read.
func configDigest(contents []config.File, err error) [sha256.Size]byte {
	return sha256.Sum256(fmt.Appendf(nil, "%s%v", contents, err))
}

// watchConfig takes a changed configuration into use until ctx ends: at each hangup, and when
// two looks in a row have found the same change. One look may meet a file that is still
// being written. What comes of it is the node's to tell.
func (s *sidecar) watchConfig(ctx context.Context) {
	ticker := time.NewTicker(configPollInterval)
	defer ticker.Stop()
	if info, err := os.Stat(s.file.path); err == nil && !info.IsDir() && !info.Mode().IsRegular() {
		ticker.Stop() // a pipe, say: there is nothing to look at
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

// listenerCertificate is that of ListenTLS, as its files last held one.
type listenerCertificate struct {
	conf  config.TLSFiles
	files *safefile.Steady
	pair  atomic.Pointer[tls.Certificate]
}

// loadCertificate returns nil where none is configured.
func loadCertificate(conf config.TLSFiles, files *safefile.Steady) (*listenerCertificate, error) {
	if !conf.IsSet() {
		return nil, nil //nolint:nilnil // a listener without TLS
	}
	c := &listenerCertificate{conf: conf, files: files}
	return c, c.load()
}

// maxPEMBytes bounds both files; a chain of ten certificates has 20 KiB.
const maxPEMBytes = 4 << 20

// load reads the files. Half of a renewal is an error, and changes nothing.
func (c *listenerCertificate) load() error {
	cert, certErr := c.files.Read(c.conf.CertFile, maxPEMBytes)
	key, keyErr := c.files.Read(c.conf.KeyFile, maxPEMBytes)
	if err := cmp.Or(certErr, keyErr); err != nil {
		return fmt.Errorf("ListenTLS: %w", err)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		// The library's error is not shown: it is about the content of a key file.
		return errors.New("ListenTLS: the files are not a PEM certificate and its key")
	}
	c.pair.Store(&pair)
	return nil
}

// tlsConfig is the configuration of a listener. A connection gets the certificate
// that is in use when it is made.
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

// coversHost reports whether a name is one of the certificate's.
func (c *listenerCertificate) coversHost(name string) bool {
	return c != nil && c.pair.Load().Leaf.VerifyHostname(name) == nil
}
