package apiclient

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"unicode"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
)

// This file finds a sidecar on this machine through its configuration file, so that commands need
// no address, token or CA file.

// AddSidecarFlag adds --sidecar to a command that calls instances.
func (o *Options) AddSidecarFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&o.sidecarConfig, "sidecar", "", "call the sidecar on this machine, with the address and admin token from its configuration `FILE`")
	cmd.Flag("sidecar").NoOptDefVal = machine.DefaultSidecarConfig()
	terminal.MarkFlagsExcludeEachOther(cmd, "sidecar", "user")
}

// ResolveInstances returns the instances that a command calls, and the options to call them with.
// Without urls, that is the local sidecar on Windows, which has no plugin, and the local Orthanc
// elsewhere.
func (o Options) ResolveInstances(urls []string) (_ Options, instances []string, err error) {
	switch {
	case o.sidecarConfig != "" && len(urls) > 0:
		return o, nil, errors.New("--sidecar cannot be combined with a URL; to name the sidecar's configuration, write --sidecar=FILE")
	case o.sidecarConfig != "", len(urls) == 0 && o.impliesSidecar():
		return o.resolveLocalSidecar(cmp.Or(o.sidecarConfig, machine.DefaultSidecarConfig()))
	}
	return o.resolveAddresses(urls)
}

// impliesSidecar reports whether a command without an address means the sidecar on this machine.
func (o Options) impliesSidecar() bool {
	return o.hasFlagForSidecarsOrthanc() || machine.IsWindows && (o.user == "" || o.isUserForOrthanc)
}

// resolveAddresses is like ResolveInstances, except that it never looks for a sidecar.
func (o Options) resolveAddresses(urls []string) (_ Options, instances []string, err error) {
	if len(urls) == 0 {
		address, err := defaultInstance()
		if err != nil {
			return o, nil, err
		}
		urls = []string{address}
	}
	instances = make([]string, len(urls))
	for i, url := range urls {
		if instances[i], err = parseInstanceURL(url); err != nil {
			return o, nil, err
		}
	}
	o, err = o.withLoginFromEnvironment(instances)
	return o, instances, err
}

// resolveLocalSidecar returns the admin address in a sidecar's configuration, and options with its
// admin token and certificate. Flags that the user has given take precedence.
func (o Options) resolveLocalSidecar(configFile string) (_ Options, instances []string, err error) {
	file, err := configfile.Read(configFile)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return o, nil, fmt.Errorf("%w, name another file with --sidecar=FILE, or give the URL of an instance", machine.NoSidecarError(configFile))
	case errors.Is(err, os.ErrPermission):
		return o, nil, fmt.Errorf("you may not read the sidecar's configuration %s; run this command as %s", configFile, machine.Superuser())
	case err != nil:
		return o, nil, fmt.Errorf("cannot read the sidecar's configuration %s: %w", configFile, cmp.Or(configfile.AdminSettingsError(configFile), err))
	}
	s := file.Sidecar()
	host, port, err := net.SplitHostPort(s.AdminListen)
	// A single backslash makes a file name unreadable, or puts a control character into it.
	if err != nil || s.AdminTokenFile == "" || strings.ContainsFunc(s.AdminTokenFile+s.CertFile, unicode.IsControl) {
		if cause := configfile.AdminSettingsError(configFile); cause != nil {
			return o, nil, fmt.Errorf("cannot find the sidecar through %s: %w; correct the file, or give the sidecar's URL and --token-file instead", configFile, cause)
		}
	}
	if err != nil || port == "0" || s.AdminTokenFile == "" || strings.Contains(s.AdminListen+s.AdminTokenFile, "${") {
		return o, nil, fmt.Errorf("cannot find the sidecar through %s, because AdminListen or AdminTokenFile is missing or has no fixed value; give the sidecar's URL and --token-file instead", configFile)
	}
	if configfile.IsWildcardHost(host) {
		host = "127.0.0.1"
	}
	o.sidecarConfig, o.TokenFile = configFile, cmp.Or(o.TokenFile, configfile.PathInFolderOf(configFile, s.AdminTokenFile))
	if s.CertFile != "" && o.CAFile == "" {
		certificate, err := configfile.ReadLeafCertificate(configfile.PathInFolderOf(configFile, s.CertFile))
		if err != nil {
			return o, nil, fmt.Errorf("cannot read the sidecar's certificate: %w", err)
		}
		o.sidecarTLS = trustOnly(certificate)
	}
	return o, []string{configfile.ListenerScheme(s) + net.JoinHostPort(host, port)}, nil
}

// trustOnly returns a TLS configuration that accepts only the given certificate, at any address. A
// certificate from a CA is rarely valid for the loopback address of the admin API.
func trustOnly(certificate *x509.Certificate) *tls.Config {
	conf := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: x509.NewCertPool()}
	conf.RootCAs.AddCert(certificate)
	if len(certificate.DNSNames) > 0 {
		conf.ServerName = strings.Replace(certificate.DNSNames[0], "*", "sidecar", 1)
	} else if len(certificate.IPAddresses) > 0 {
		conf.ServerName = certificate.IPAddresses[0].String()
	}
	return conf
}
