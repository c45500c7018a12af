package apiclient

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
)

// This file reaches the Orthanc that belongs to an instance. For a sidecar, that is another address with another login.

// OrthancHelp explains --orthanc in the help of a command.
const OrthancHelp = `With a sidecar, --orthanc gives Orthanc's address, and --user and --password-file are for Orthanc.
If Orthanc expects a token or an API key, use --orthanc-token-file instead. The sidecar's token is
never sent there.`

// AddOrthancAddressFlag adds --orthanc and its login to a command that ConfigureCommand has completed.
func (o *Options) AddOrthancAddressFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&o.orthanc, "orthanc", "", "with a sidecar, the `URL` of Orthanc (default "+DefaultInstance+")")
	cmd.Flags().StringVar(&o.orthancTokenFile, "orthanc-token-file", "", "with a sidecar, the `FILE` that contains a token or API key for Orthanc")
	cmd.Flags().StringVar(&o.orthancTokenHeader, "orthanc-token-header", "", "send that token in the header `NAME`, such as api-key, instead of as a bearer token")
	terminal.MarkFlagRequires(cmd, "orthanc-token-header", "orthanc-token-file")
	terminal.MarkFlagsExcludeEachOther(cmd, "user", "orthanc-token-file")
	o.isUserForOrthanc = true
	terminal.AllowFlagsTogether(cmd, "sidecar", "user")
	terminal.AllowFlagsTogether(cmd, "user", "token-file")
}

// MayBeForSidecar reports whether the client has a token, without which no sidecar responds.
func (c *Client) MayBeForSidecar() bool { return c.options.TokenFile != "" }

// IsForSidecar reports whether the command line says that the instance is a sidecar.
func (c *Client) IsForSidecar() bool { return c.isForSidecar || c.options.hasFlagForSidecarsOrthanc() }

func (o Options) hasFlagForSidecarsOrthanc() bool { return o.orthanc != "" || o.orthancTokenFile != "" }

// OrthancOf returns a client for the Orthanc of an instance, and that Orthanc's address.
func (c *Client) OrthancOf(instance string, isSidecar bool) (*Client, string, error) {
	if isSidecar {
		found, err := c.sidecarsOrthanc()
		return found.client, found.address, err
	}
	return c, instance, nil
}

// WithoutTimeout returns a client for a caller that sets the time limit of each request.
func (c *Client) WithoutTimeout() *Client {
	same := *c
	same.HTTP = new(*c.HTTP)
	same.HTTP.Timeout = 0
	return &same
}

type connection struct {
	client  *Client
	address string
}

// connectToSidecarsOrthanc starts from empty options, so that nothing of the sidecar's login can reach Orthanc.
func (o Options) connectToSidecarsOrthanc() (found connection, err error) {
	own := Options{
		user: o.user, passwordFile: o.passwordFile, CAFile: o.CAFile, Timeout: o.Timeout,
		TokenFile: o.orthancTokenFile, tokenHeader: o.orthancTokenHeader, tokenFlagPrefix: "orthanc-",
	}
	if own, found.address, err = own.ResolveOrthanc(strings.Fields(o.orthanc)); err != nil {
		return found, fmt.Errorf("--orthanc: %w", err)
	}
	if found.client, err = own.NewOrthancClient(); err == nil {
		found.client.notRunningHint = "give the address of the sidecar's Orthanc with --orthanc"
		switch {
		case own.TokenFile != "":
			found.client.authFailureText = "Orthanc rejected the token in " + own.TokenFile + "; check the token, and for an API key, that --orthanc-token-header names the header that Orthanc expects"
		case own.user == "":
			found.client.authFailureText = "Orthanc requires a login; add --user and --password-file, or --orthanc-token-file if it expects a token or an API key"
		}
	}
	return found, err
}
