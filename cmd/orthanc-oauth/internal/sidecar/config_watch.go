package sidecar

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/util/safefile"
)

// configPollInterval is how often the configuration is polled. A change is applied once two polls
// have seen it. That takes less than 5 s, as for a changed secret.
const configPollInterval = 2 * time.Second

// ConfigFile is the file or folder from which a sidecar reads its configuration.
type ConfigFile struct {
	Path    string
	Hangups <-chan os.Signal // requests for a reload, such as SIGHUP
	// StateFolder is where the sidecar keeps its list of unsent studies, unless STATE_DIRECTORY is set. It may be empty.
	StateFolder string
	level       slog.LevelVar // follows the configured LogLevel
	lastDigest  atomic.Value  // configDigest of the last read, even if it failed
}

func (f *ConfigFile) parse(contents []config.File, err error, files *safefile.DebouncedReader) (*config.Config, error) {
	if err != nil {
		return nil, fmt.Errorf("cannot read the configuration: %w", err)
	}
	return config.ParseFiles(contents, config.Options{Sidecar: true, Expand: true, SourcePaths: []string{f.Path}, Files: files})
}

// load reads the configuration at startup.
func (f *ConfigFile) load() (*config.Config, error) {
	contents, err := config.Read(f.Path)
	f.lastDigest.Store(configDigest(contents, err))
	conf, err := f.parse(contents, err, nil)
	if err == nil {
		f.applyLogLevel(conf)
	}
	return conf, err
}

// reload reads the configuration again for a running sidecar.
func (f *ConfigFile) reload(files *safefile.DebouncedReader) (*config.Config, error) {
	contents, err := config.ReadAgain(f.Path)
	f.lastDigest.Store(configDigest(contents, err))
	return f.parse(contents, err, files)
}

// preview is like reload, but watchConfig still sees a change as new.
func (f *ConfigFile) preview(files *safefile.DebouncedReader) (*config.Config, error) {
	contents, err := config.ReadAgain(f.Path)
	return f.parse(contents, err, files)
}

func (f *ConfigFile) applyLogLevel(conf *config.Config) { f.level.Set(conf.LogLevel) }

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
	if info, err := os.Stat(s.file.Path); err == nil && !info.IsDir() && !info.Mode().IsRegular() {
		ticker.Stop() // a pipe, for example, cannot be polled
	}
	var previous [sha256.Size]byte
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.file.Hangups:
			_, _ = s.node.Reload(ctx)
		case <-ticker.C:
			current := configDigest(config.ReadAgain(s.file.Path))
			if s.file.lastDigest.Load() != current && current == previous {
				_, _ = s.node.Reload(ctx)
			}
			previous = current
		}
	}
}
