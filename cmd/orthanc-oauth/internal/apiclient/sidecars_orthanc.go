package apiclient

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/resend/orthanc"
)

// This file reaches the Orthanc that belongs to an instance. For a sidecar, that is another address with another login.

// OrthancHelp explains --orthanc in the help of a command.
const OrthancHelp = `With a sidecar, --orthanc gives Orthanc's address, and --user and --password-file are for Orthanc.
The sidecar's token is never sent there.`

// maxStudyResponse is enough for Orthanc's description of 100,000 images.
const maxStudyResponse = 128 << 20

// AddOrthancAddressFlag adds --orthanc to a command that ConfigureCommand has completed.
func (o *Options) AddOrthancAddressFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&o.orthanc, "orthanc", "", "with a sidecar, the `URL` of Orthanc (default "+DefaultInstance+")")
	o.isUserForOrthanc = true
	terminal.AllowFlagsTogether(cmd, "sidecar", "user")
	terminal.AllowFlagsTogether(cmd, "user", "token-file")
}

// MayBeForSidecar reports whether the client has a token, without which no sidecar responds.
func (c *Client) MayBeForSidecar() bool { return c.options.TokenFile != "" }

// IsForSidecar reports whether the command line says that the instance is a sidecar.
func (c *Client) IsForSidecar() bool { return c.isForSidecar || c.options.orthanc != "" }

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
	own := Options{user: o.user, passwordFile: o.passwordFile, CAFile: o.CAFile, Timeout: o.Timeout}
	if own, found.address, err = own.ResolveOrthanc(strings.Fields(o.orthanc)); err != nil {
		return found, fmt.Errorf("--orthanc: %w", err)
	}
	if found.client, err = own.NewOrthancClient(); err == nil {
		found.client.notRunningHint = "give the address of the sidecar's Orthanc with --orthanc"
		if own.user == "" {
			found.client.authFailureText = "Orthanc requires a login; add --user and --password-file"
		}
	}
	return found, err
}

// PluginAPI calls Orthanc in the way that the plugin does, for the code that both share. Its errors
// wrap orthanc.ErrNotFound and orthanc.ErrConflict.
func (c *Client) PluginAPI(ctx context.Context, address string) orthanc.Caller {
	return func(request orthanc.Request) (orthanc.Response, error) {
		var body any
		if request.Body != nil {
			body = json.RawMessage(request.Body)
		}
		req, err := newJSONRequest(ctx, request.Method, address+request.URI, body)
		if err != nil {
			return orthanc.Response{}, err
		}
		if request.IfMatch != "" {
			req.Header.Set("If-Match", request.IfMatch)
		}
		res, err := c.do(req)
		if err != nil {
			return orthanc.Response{}, err
		}
		defer res.Body.Close()
		switch res.StatusCode {
		case http.StatusOK:
			content, err := io.ReadAll(io.LimitReader(res.Body, maxStudyResponse))
			return orthanc.Response{ETag: res.Header.Get("ETag"), Body: content}, err
		case http.StatusNotFound:
			return orthanc.Response{}, orthanc.ErrNotFound
		case http.StatusConflict:
			return orthanc.Response{}, orthanc.ErrConflict
		}
		return orthanc.Response{}, fmt.Errorf("the response is %s; see Orthanc's log", res.Status)
	}
}
