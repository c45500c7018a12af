package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/reply"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/sanitize"
)

// defaultInstance is where an Orthanc listens unless told otherwise.
const defaultInstance = "http://127.0.0.1:8042"

// defaultTimeout is how long an instance may take.
const defaultTimeout = 5 * time.Second

// clientOptions say how running instances are asked.
type clientOptions struct {
	user, passwordFile, tokenFile, caFile string
	timeout                               time.Duration
	json                                  bool
}

// exitCodeHelpDefault is the exit code of commands that only show something.
const exitCodeHelpDefault = "0 if every instance answers, else 1."

// configureCommand completes one that prints what instances answer: with how they are named and
// reached, how long they may take, and what its exit code says.
func (o *clientOptions) configureCommand(cmd *cobra.Command, timeout time.Duration, exitCodeHelp string) *cobra.Command {
	cmd.Long += "\n\nA URL is an Orthanc's own address, or a sidecar's AdminListen; without one,\n" +
		defaultInstance + ".\n\nExit code: " + exitCodeHelp
	o.addConnectionFlags(cmd)
	cmd.Flags().BoolVar(&o.json, "json", false, "print one JSON array")
	cmd.Flag("timeout").DefValue, o.timeout = timeout.String(), timeout
	return cmd
}

// newReportCommand makes a command of what instances are asked, and how a table shows their answers.
func newReportCommand[T instanceResult](cmd *cobra.Command, timeout time.Duration, exitCodeHelp string, request instanceRequest[T], print func(io.Writer, []T) error) *cobra.Command {
	var opts clientOptions
	cmd.RunE = func(cmd *cobra.Command, urls []string) error { return requestAndPrint(cmd, opts, urls, request, print) }
	return opts.configureCommand(cmd, timeout, exitCodeHelp)
}

// instanceRequest is what one instance is asked.
type instanceRequest[T any] = func(c *instanceClient, ctx context.Context, url string) T

// addConnectionFlags are the flags that say how an instance is reached.
func (o *clientOptions) addConnectionFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&o.user, "user", "", "name of an Orthanc user")
	f.StringVar(&o.passwordFile, "password-file", "", "file with that user's password")
	f.StringVar(&o.tokenFile, "token-file", "", "file with a sidecar's admin token")
	f.StringVar(&o.caFile, "ca-file", "", "PEM file of the CA that signed the instances' certificates")
	f.DurationVar(&o.timeout, "timeout", defaultTimeout, "how long to wait for an instance")
	cmd.MarkFlagsRequiredTogether("user", "password-file")
	cmd.MarkFlagsMutuallyExclusive("user", "token-file")
}

// requestAll asks all instances at once, the one of this machine where none is named.
func requestAll[T any](ctx context.Context, o clientOptions, urls []string, request instanceRequest[T]) ([]T, error) {
	client, err := o.newClient()
	if err != nil {
		return nil, err
	}
	if len(urls) == 0 {
		urls = []string{defaultInstance}
	}
	instances := make([]string, len(urls))
	for i, url := range urls {
		if instances[i], err = parseInstanceURL(url); err != nil {
			return nil, err
		}
	}
	results := make([]T, len(urls))
	var wg sync.WaitGroup
	for i, url := range instances {
		wg.Go(func() { results[i] = request(client, ctx, url) })
	}
	wg.Wait()
	return results, nil
}

// parseInstanceURL returns the URL that somebody means by an address, http unless it says
// otherwise. One with a password in it would show that in every table.
func parseInstanceURL(address string) (string, error) {
	if !strings.Contains(address, "://") {
		address = "http://" + address
	}
	u, err := url.Parse(address)
	switch {
	case err != nil || u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https":
		return "", errors.New("the address of an instance is written like http://orthanc-1:8042")
	case u.User != nil:
		return "", errors.New("leave the password out of the address; use --user and --password-file")
	}
	return strings.TrimRight(address, "/"), nil
}

// instanceResult is what one instance said.
type instanceResult interface {
	ok() bool // false: the exit code is to say so
}

// resultHeader is what answers begin with: who was asked, and why there is none.
type resultHeader struct {
	URL   string `json:"url"`
	Error string `json:"error,omitempty"`
}

func (a resultHeader) ok() bool { return a.Error == "" }

// requestAndPrint asks all instances and prints their answers.
func requestAndPrint[T instanceResult](cmd *cobra.Command, o clientOptions, urls []string, request instanceRequest[T], print func(io.Writer, []T) error) error {
	results, err := requestAll(cmd.Context(), o, urls, request)
	if err != nil {
		return err
	}
	return printResults(cmd, o, results, print)
}

// printResults prints answers. Its error may be that one of them is no good.
func printResults[T instanceResult](cmd *cobra.Command, o clientOptions, results []T, print func(io.Writer, []T) error) (err error) {
	if o.json {
		err = writeJSON(cmd.OutOrStdout(), results)
	} else {
		err = print(cmd.OutOrStdout(), results)
	}
	if err == nil && slices.ContainsFunc(results, func(a T) bool { return !a.ok() }) {
		err = errReported
	}
	return err
}

// instanceClient asks with the operator's credentials.
type instanceClient struct {
	http            *http.Client
	authorize       func(*http.Request)
	authFailureText string // what a refusal means
}

func (o clientOptions) newClient() (*instanceClient, error) {
	transport := newInstanceTransport()
	c := &instanceClient{http: &http.Client{
		Transport: transport, Timeout: o.timeout,
		// No instance redirects; what does would be sent the credentials.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}, authorize: func(*http.Request) {}, authFailureText: "the instance requires credentials: --user with --password-file, or --token-file"}
	if o.caFile != "" {
		pem, err := os.ReadFile(o.caFile)
		if err != nil {
			return nil, fmt.Errorf("read CA file: %w", err)
		}
		transport.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: x509.NewCertPool()}
		if !transport.TLSClientConfig.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("CA file %s holds no PEM certificate", o.caFile)
		}
	}
	name := o.passwordFile + o.tokenFile
	if name == "" {
		return c, nil
	}
	content, err := os.ReadFile(name)
	if err != nil {
		return nil, fmt.Errorf("read credentials: %w", err)
	}
	secret := strings.TrimRight(string(content), "\r\n")
	if strings.ContainsAny(secret, "\r\n") {
		return nil, fmt.Errorf("read credentials: %s holds more than one line", name)
	}
	c.authorize = func(r *http.Request) { r.SetBasicAuth(o.user, secret) }
	c.authFailureText = "the instance refuses this user, or the password in " + name
	if o.tokenFile != "" {
		c.authorize = func(r *http.Request) { r.Header.Set("Authorization", "Bearer "+secret) }
		c.authFailureText = "the instance refuses the token in " + name + "; a sidecar accepts the one in its AdminTokenFile, at AdminListen; Orthanc needs --user and --password-file"
	}
	return c, nil
}

// maxResponseBytes bounds what an instance may say.
const maxResponseBytes = 1 << 20

// get asks an instance for what stands at a route.
func (c *instanceClient) get(ctx context.Context, instance, route string, into any) resultHeader {
	if err := c.requestJSON(ctx, http.MethodGet, instance+"/dicomweb-oauth/"+route, into); err != nil {
		return resultHeader{instance, err.Error()}
	}
	return resultHeader{URL: instance}
}

func (c *instanceClient) requestJSON(ctx context.Context, method, url string, into any) error {
	body, err := c.requestBody(ctx, method, url)
	if err != nil {
		return withProxyHint(url, err)
	}
	envelope := struct{ Data any }{into}
	if err := json.Unmarshal(body, &envelope); err != nil {
		return withProxyHint(url, fmt.Errorf("the answer is not the status of an orthanc-oauth: %w", err))
	}
	return nil
}

// withProxyHint adds to an error that a proxy was asked, which may be whose fault it is.
func withProxyHint(rawURL string, err error) error {
	u, _ := url.Parse(rawURL) // parseInstanceURL has done so
	if ambiguity := netutil.FindProxyAmbiguity(u, "", os.Getenv); ambiguity != nil {
		return fmt.Errorf("%w; %s", err, ambiguity)
	}
	if proxy, _ := netutil.ProxyFor(u, ""); proxy != nil {
		return fmt.Errorf("%w; asked through the proxy %s; NO_PROXY=%s goes without", err, proxy.Host, sanitize.Word(u.Hostname(), "host"))
	}
	return err
}

// requestBody returns an answer as it is.
func (c *instanceClient) requestBody(ctx context.Context, method, url string) ([]byte, error) {
	res, err := c.send(ctx, method, url)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	switch res.StatusCode {
	case http.StatusOK:
		return io.ReadAll(io.LimitReader(res.Body, maxResponseBytes))
	case http.StatusServiceUnavailable: // An unhealthy instance sends its status, a busy one an error.
		body, err := io.ReadAll(io.LimitReader(res.Body, maxResponseBytes))
		var response struct{ Data reply.ErrorBody }
		if json.Unmarshal(body, &response) == nil && response.Data.ErrorCode != "" {
			return nil, errorWithAdvice(response.Data)
		}
		return body, err
	case http.StatusBadRequest: // as Go's servers say it
		return nil, fmt.Errorf("the instance answered %s; does it require https?", res.Status)
	}
	return nil, fmt.Errorf("the instance answered %s", res.Status)
}

// authError says that an instance does not take the operator's credentials.
type authError string

func (e authError) Error() string { return string(e) }

// send returns an answer of whatever status but those that say that nobody was asked.
func (c *instanceClient) send(ctx context.Context, method, url string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return nil, err
	}
	c.authorize(req)
	res, err := c.http.Do(req)
	if err != nil {
		return nil, c.explainTransportError(err)
	}
	switch res.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden:
		err = c.newAuthError(req.URL.Hostname())
	case http.StatusNotFound:
		err = notFoundError(res.Body)
	default:
		return res, nil
	}
	res.Body.Close()
	return nil, err
}

// newAuthError says what a 401 or 403 means. Orthanc gives the first to right credentials as
// well, from another machine and with Debian's configuration.
func (c *instanceClient) newAuthError(host string) error {
	if netutil.IsLoopback(host) {
		return authError(c.authFailureText)
	}
	return authError(c.authFailureText + "; an Orthanc refuses all other machines unless RemoteAccessAllowed is true")
}

// explainTransportError says why there is no answer, without the address, which stands beside it.
func (c *instanceClient) explainTransportError(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		err = e.Err
	}
	hint := netutil.Hint(err, "instance", "the address", "--ca-file")
	switch {
	case hint != "":
	case errors.Is(err, syscall.ECONNREFUSED):
		hint = "is Orthanc running, and is this its HTTP port?"
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET):
		hint = "is this its HTTP port, and does it require https?"
	case netutil.IsTimeout(err):
		return fmt.Errorf("timeout after %v; the instance hangs, or a firewall drops the connection", c.http.Timeout)
	default:
		return err
	}
	return fmt.Errorf("%w; %s", err, hint)
}

// notFoundError tells an instance that lacks what was asked for from somebody else.
func notFoundError(body io.Reader) error {
	var response struct{ Data reply.ErrorBody }
	if json.NewDecoder(io.LimitReader(body, maxResponseBytes)).Decode(&response) != nil || response.Data.ErrorCode == "" {
		return errors.New("there is no orthanc-oauth at this address")
	}
	if response.Data.Message == admin.NoRoute {
		return errors.New("the instance does not know this: it is a sidecar, or older than this command")
	}
	return errorWithAdvice(response.Data)
}

func errorWithAdvice(e reply.ErrorBody) error {
	return errors.New(strings.Join(append([]string{e.Message}, e.Troubleshooting...), "; "))
}
