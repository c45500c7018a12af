package apiclient

import (
	"net/http"
	"time"

	"github.com/spf13/cobra"
)

// maxOrthancIdleTime is shorter than the second after which Orthanc closes an idle connection. A
// request would fail if Orthanc closed its connection at the same moment.
const maxOrthancIdleTime = 500 * time.Millisecond

// AddOrthancFlags adds the flags of a command that calls Orthanc's own API, and never a sidecar.
func (o *Options) AddOrthancFlags(cmd *cobra.Command) {
	o.addLoginFlags(cmd, "a token or API key for Orthanc")
	cmd.Flags().StringVar(&o.CAFile, "ca-file", "", "PEM file of the CA that signed Orthanc's certificate")
}

// ResolveOrthanc returns the address in args, which is optional, or else Orthanc's default address. It
// also returns the options to call that address with.
func (o Options) ResolveOrthanc(args []string) (_ Options, address string, err error) {
	o, instances, err := o.resolveAddresses(args)
	if err != nil {
		return o, "", err
	}
	return o, instances[0], nil
}

// NewOrthancClient returns a client for many requests to Orthanc's own API. It reuses connections.
func (o Options) NewOrthancClient() (*Client, error) {
	c, err := o.NewClient()
	if err != nil {
		return nil, err
	}
	c.notRunningHint = "check that Orthanc is running and that this is its HTTP port"
	if o.user == "" && o.TokenFile == "" {
		c.authFailureText = "a login is required; add --user and --password-file, and give Orthanc's address even if it uses a sidecar; " + tokenAdvice
	}
	if transport, ok := c.HTTP.Transport.(*http.Transport); ok {
		transport.DisableKeepAlives = false
		transport.IdleConnTimeout = maxOrthancIdleTime
	}
	return c, nil
}
