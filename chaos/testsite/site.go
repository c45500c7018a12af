// Package testsite sets up a site for the long suites: an identity provider, archives, and real Orthancs
// with the plugin, which can be stopped and started again. Everything listens on loopback, and ends with
// the test.
package testsite

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

const (
	clientID     = "orthanc"
	clientSecret = "secret-of-some-length"
	pollInterval = 250 * time.Millisecond
)

// Options configures a Site.
type Options struct {
	// IsNested selects the section DicomWeb.OAuth with a list of servers, instead of DicomWebOAuth with a map.
	IsNested bool
	Resend   bool
	// UsesTLS gives the provider and the archives certificates of a private authority.
	UsesTLS bool
	// KeepsLogs saves the logs even if the test passes.
	KeepsLogs     bool
	TokenLifetime time.Duration // The default is an hour.
	// StopGrace is the time after which Terminate kills an Orthanc and fails the test. The default is a minute.
	StopGrace time.Duration
}

// Server is a server in the plugin's configuration.
type Server struct {
	URL     string
	Forward bool
	Archive *stow.Archive // It is nil if the test has its own archive.
}

// Site is an identity provider with archives and Orthancs.
type Site struct {
	T              *testing.T
	Fleet          *proctest.Fleet
	Tools          proctest.Tools
	Provider       *idptest.IdP
	ProviderServer *idptest.Server

	// Servers is read whenever an Orthanc starts.
	Servers map[string]*Server

	// These fields configure the Orthancs that NewOrthanc returns from now on.
	Plugin   string
	Database *proctest.Postgres // If it is nil, the Orthancs use one SQLite index, one after the other.
	Settings map[string]any

	options Options
	tls     *tls.Config
	caFile  string
}

// New starts a site without archives and Orthancs. Its plugin is the one that ORTHANC_OAUTH_PLUGIN names.
func New(t *testing.T, options Options) *Site {
	t.Helper()
	s := &Site{
		T: t, Tools: fleettest.FindTools(t), Plugin: os.Getenv("ORTHANC_OAUTH_PLUGIN"),
		Servers: map[string]*Server{}, Settings: map[string]any{}, options: options,
	}
	if s.Plugin == "" || s.Tools.Orthanc == "" || s.Tools.DicomWeb == "" {
		testenv.SkipOrFail(t, "needs Orthanc, its DICOMweb plugin and ORTHANC_OAUTH_PLUGIN")
	}
	var err error
	s.Fleet, err = proctest.New(context.WithoutCancel(t.Context()), proctest.Options{})
	must(t, err)
	t.Cleanup(s.Fleet.Close)
	t.Cleanup(s.saveLogs)
	if options.UsesTLS {
		s.createCertificate()
	}
	s.Provider = idptest.New(idptest.Options{
		Clients:  []idptest.Client{{ID: clientID, Secrets: []string{clientSecret}}},
		Lifetime: cmp.Or(options.TokenLifetime, time.Hour),
	})
	s.ProviderServer = s.Listen(s.Provider)
	return s
}

// Listen serves a handler until the test ends.
func (s *Site) Listen(handler http.Handler) *idptest.Server {
	s.T.Helper()
	server, err := idptest.Listen(handler, s.serverOptions())
	must(s.T, err)
	s.T.Cleanup(server.Close)
	return server
}

// StartArchive starts a healthy archive to which no server leads yet.
func (s *Site) StartArchive(name string) *stow.Archive {
	s.T.Helper()
	archive, err := stow.Listen(name, s.Provider, s.serverOptions())
	must(s.T, err)
	s.T.Cleanup(archive.Close)
	return archive
}

// AddServer configures a server that leads to a new archive of the same name.
func (s *Site) AddServer(name string, forward bool) *stow.Archive {
	s.T.Helper()
	archive := s.StartArchive(name)
	s.Servers[name] = &Server{URL: archive.ServiceURL(), Forward: forward, Archive: archive}
	return archive
}

// Archive returns the archive to which a server leads.
func (s *Site) Archive(server string) *stow.Archive { return s.Servers[server].Archive }

// StartDatabase starts PostgreSQL for the Orthancs that NewOrthanc returns from now on.
func (s *Site) StartDatabase() {
	s.T.Helper()
	s.Database = fleettest.StartPostgres(s.T, s.Fleet)
}

// Storage returns the folder of the images, which the Orthancs share.
func (s *Site) Storage() string { return filepath.Join(s.Fleet.Dir(), "storage") }

// PluginPath returns the path of one of Orthanc's own plugins, such as libOrthancPython.so.
func (s *Site) PluginPath(file string) string {
	return filepath.Join(filepath.Dir(s.Tools.DicomWeb), file)
}

// WriteFile writes a file into the site's folder, and returns its path.
func (s *Site) WriteFile(name, content string) string {
	s.T.Helper()
	path, err := s.Fleet.WriteFile(name, []byte(content))
	must(s.T, err)
	return path
}

// TakePort returns a port that no other test gets, even while its server is down.
func (s *Site) TakePort() int {
	s.T.Helper()
	port, err := freeport.Take()
	must(s.T, err)
	return port
}

// Section returns the settings of the plugin or a sidecar. It leaves out settings that are off, because
// older releases do not know them.
func (s *Site) Section() map[string]any {
	var list []any
	byName := map[string]any{}
	for name, server := range s.Servers {
		settings := map[string]any{
			"Url": server.URL, "TokenEndpoint": s.ProviderServer.URL + "/token", "ClientId": clientID, "ClientSecret": clientSecret,
		}
		if server.Forward {
			settings["Forward"] = true
		}
		if s.options.UsesTLS {
			settings["VerifySSL"] = s.caFile
		}
		if s.options.IsNested {
			settings["Name"] = name
		}
		list = append(list, settings)
		byName[name] = settings
	}
	section := map[string]any{"Servers": byName}
	if s.options.IsNested {
		section["Servers"] = list
	}
	if s.options.Resend {
		section["Resend"] = true
	}
	return section
}

func (s *Site) createCertificate() {
	authority, err := idptest.NewCA()
	must(s.T, err)
	s.tls, err = authority.Server("127.0.0.1")
	must(s.T, err)
	s.caFile = s.WriteFile("ca.pem", string(authority.PEM()))
}

func (s *Site) serverOptions() idptest.ServerOptions {
	return idptest.ServerOptions{Addr: fmt.Sprintf("127.0.0.1:%d", s.TakePort()), TLS: s.tls}
}

// saveLogs copies the logs to the test's artifact folder, which go test keeps with -artifacts.
func (s *Site) saveLogs() {
	if !s.T.Failed() && !s.options.KeepsLogs {
		return
	}
	for _, process := range s.Fleet.Processes() {
		if err := os.WriteFile(filepath.Join(s.T.ArtifactDir(), process.Name+".log"), []byte(process.Log(64<<20)), 0o600); err != nil {
			s.T.Log(err)
		}
	}
}

// Poll calls check until it returns nil or the timeout is over, and returns its last result. It pauses
// longer than package waitfor, because most checks send requests to an Orthanc.
func Poll(timeout time.Duration, check func() error) error {
	for deadline := time.Now().Add(timeout); ; time.Sleep(pollInterval) {
		if err := check(); err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// Await is like Poll, but fails the test after the timeout.
func Await(t *testing.T, timeout time.Duration, check func() error) {
	t.Helper()
	must(t, Poll(timeout, check))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
