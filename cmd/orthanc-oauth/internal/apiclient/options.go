package apiclient

import (
	"crypto/tls"
	"errors"
	"io"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
)

// DefaultInstance is Orthanc's default HTTP address.
const DefaultInstance = "http://127.0.0.1:8042"

// DefaultTimeout is how long a command waits for an instance by default.
const DefaultTimeout = 5 * time.Second

// OrthancTimeout limits a request that Orthanc passes on to an archive. It is longer than the minute for which the proxy
// waits for a busy one.
const OrthancTimeout = 90 * time.Second

// Options holds the flags of commands that call the admin API of running instances.
type Options struct {
	user          string
	passwordFile  string
	loginAddress  string // the only address that gets the login, if that comes from the environment
	TokenFile     string
	tokenHeader   string
	CAFile        string
	Timeout       time.Duration
	JSON          bool
	Wide          bool
	sidecarConfig string      // configuration file of the local sidecar to call
	sidecarTLS    *tls.Config // trusts that sidecar's certificate; nil without TLS

	orthanc            string // address of a sidecar's Orthanc
	orthancTokenFile   string // token or API key for that Orthanc
	orthancTokenHeader string
	tokenFlagPrefix    string // precedes token-file and token-header in the flags that have given the token
	isUserForOrthanc   bool   // the command has --orthanc, so a user does not mean that the instance is an Orthanc
}

// URLHelp explains the URL argument of commands.
const URLHelp = "URL is the HTTP address of an Orthanc, or the AdminListen address of a sidecar.\nThe default is " + DefaultInstance +
	".\n" + EnvironmentHelp + " With --sidecar, and on Windows,\nthe default is the sidecar on this machine, and the command reads its admin token\nautomatically."

// DefaultExitCodeHelp describes the exit code of commands that only display information.
const DefaultExitCodeHelp = "0 if every instance responds, otherwise 1."

// ConfigureCommand adds the connection flags, --json and --wide to cmd and sets its default timeout. It
// also extends the help with an explanation of URLs and of the exit code.
func (o *Options) ConfigureCommand(cmd *cobra.Command, timeout time.Duration, exitCodeHelp string) *cobra.Command {
	cmd.Long += "\n\n" + URLHelp + "\n\nExit code: " + exitCodeHelp
	o.AddConnectionFlags(cmd)
	cmd.Flags().BoolVar(&o.JSON, "json", false, "print the results as a JSON array")
	cmd.Flags().BoolVar(&o.Wide, "wide", false, "at a terminal, print all rows and columns, as in a pipe")
	cmd.Flag("timeout").DefValue, o.Timeout = timeout.String(), timeout
	return cmd
}

// NewReportCommand completes cmd so that it sends request to every instance named in its arguments
// and prints the results with print.
func NewReportCommand[T Result](cmd *cobra.Command, timeout time.Duration, exitCodeHelp string, request Request[T], print func(io.Writer, []T) error) *cobra.Command {
	var opts Options
	cmd.RunE = func(cmd *cobra.Command, urls []string) error { return RequestAndPrint(cmd, opts, urls, request, print) }
	return opts.ConfigureCommand(cmd, timeout, exitCodeHelp)
}

// AddConnectionFlags adds the flags for credentials, CA file and timeout.
func (o *Options) AddConnectionFlags(cmd *cobra.Command) {
	o.addLoginFlags(cmd, "the admin token of a sidecar, or a token or API key for Orthanc")
	f := cmd.Flags()
	f.StringVar(&o.CAFile, "ca-file", "", "PEM file of the CA that signed the instances' certificates")
	f.DurationVar(&o.Timeout, "timeout", DefaultTimeout, "how long to wait for an instance")
	o.AddSidecarFlag(cmd)
	terminal.MarkFlagsExcludeEachOther(cmd, "sidecar", "token-header")
}

// parseInstanceURL normalizes an address from the command line. The scheme defaults to http.
// Credentials in the address are rejected, because every table would show them.
func parseInstanceURL(address string) (string, error) {
	if !strings.Contains(address, "://") {
		address = "http://" + address
	}
	u, err := url.Parse(address)
	switch {
	case err != nil || u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https":
		return "", errors.New("the instance's address is not valid; use the form http://orthanc-1:8042")
	case u.User != nil:
		return "", errors.New("the address must not contain a user name or password; use --user and --password-file instead")
	}
	return strings.TrimRight(address, "/"), nil
}

// Output returns the stream for the results of cmd. With --wide, it does not count as a terminal.
func (o Options) Output(cmd *cobra.Command) io.Writer {
	if o.Wide {
		return terminal.Screen{Writer: cmd.OutOrStdout()}
	}
	return cmd.OutOrStdout()
}
