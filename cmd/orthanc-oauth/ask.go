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

// askOptions say how running instances are asked.
type askOptions struct {
	user, passwordFile, tokenFile, caFile string
	timeout                               time.Duration
	json                                  bool
}

// everyAnswer is the exit code of commands that only show something.
const everyAnswer = "0 if every instance answers, else 1."

// command completes one that prints what instances answer: with how they are named and
// reached, how long they may take, and what its exit code says.
func (o *askOptions) command(cmd *cobra.Command, wait time.Duration, code string) *cobra.Command {
	cmd.Long += "\n\nA URL is an Orthanc's own address, or a sidecar's AdminListen; without one,\n" +
		defaultInstance + ".\n\nExit code: " + code
	o.access(cmd)
	cmd.Flags().BoolVar(&o.json, "json", false, "print one JSON array")
	cmd.Flag("timeout").DefValue, o.timeout = wait.String(), wait
	return cmd
}

// view makes a command of what instances are asked, and how a table shows their answers.
func view[T answer](cmd *cobra.Command, wait time.Duration, code string, ask question[T], print func(io.Writer, []T) error) *cobra.Command {
	var opts askOptions
	cmd.RunE = func(cmd *cobra.Command, urls []string) error { return tell(cmd, opts, urls, ask, print) }
	return opts.command(cmd, wait, code)
}

// question is what one instance is asked.
type question[T any] = func(c *instanceClient, ctx context.Context, url string) T

// access are the flags that say how an instance is reached.
func (o *askOptions) access(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&o.user, "user", "", "name of an Orthanc user")
	f.StringVar(&o.passwordFile, "password-file", "", "file with that user's password")
	f.StringVar(&o.tokenFile, "token-file", "", "file with a sidecar's admin token")
	f.StringVar(&o.caFile, "ca-file", "", "PEM file of the CA that signed the instances' certificates")
	f.DurationVar(&o.timeout, "timeout", defaultTimeout, "how long to wait for an instance")
	cmd.MarkFlagsRequiredTogether("user", "password-file")
	cmd.MarkFlagsMutuallyExclusive("user", "token-file")
}

// askAll asks all instances at once, the one of this machine where none is named.
func askAll[T any](ctx context.Context, o askOptions, urls []string, ask question[T]) ([]T, error) {
	client, err := o.client()
	if err != nil {
		return nil, err
	}
	if len(urls) == 0 {
		urls = []string{defaultInstance}
	}
	at := make([]string, len(urls))
	for i, url := range urls {
		if at[i], err = instanceAt(url); err != nil {
			return nil, err
		}
	}
	answers := make([]T, len(urls))
	var all sync.WaitGroup
	for i, url := range at {
		all.Go(func() { answers[i] = ask(client, ctx, url) })
	}
	all.Wait()
	return answers, nil
}

// instanceAt returns the URL that somebody means by an address, http unless it says
// otherwise. One with a password in it would show that in every table.
func instanceAt(address string) (string, error) {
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

// answer is what one instance said.
type answer interface {
	ok() bool // false: the exit code is to say so
}

// asked is what answers begin with: who was asked, and why there is none.
type asked struct {
	URL   string `json:"url"`
	Error string `json:"error,omitempty"`
}

func (a asked) ok() bool { return a.Error == "" }

// tell asks all instances and prints their answers.
func tell[T answer](cmd *cobra.Command, o askOptions, urls []string, ask question[T], print func(io.Writer, []T) error) error {
	answers, err := askAll(cmd.Context(), o, urls, ask)
	if err != nil {
		return err
	}
	return show(cmd, o, answers, print)
}

// show prints answers. Its error may be that one of them is no good.
func show[T answer](cmd *cobra.Command, o askOptions, answers []T, print func(io.Writer, []T) error) (err error) {
	if o.json {
		err = writeJSON(cmd.OutOrStdout(), answers)
	} else {
		err = print(cmd.OutOrStdout(), answers)
	}
	if err == nil && slices.ContainsFunc(answers, func(a T) bool { return !a.ok() }) {
		err = errReported
	}
	return err
}

// instanceClient asks with the operator's credentials.
type instanceClient struct {
	http      *http.Client
	authorize func(*http.Request)
	refused   string // what a refusal means
}

func (o askOptions) client() (*instanceClient, error) {
	transport := newInstanceTransport()
	c := &instanceClient{http: &http.Client{
		Transport: transport, Timeout: o.timeout,
		// No instance redirects; what does would be sent the credentials.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}, authorize: func(*http.Request) {}, refused: "the instance requires credentials: --user with --password-file, or --token-file"}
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
	c.refused = "the instance refuses this user, or the password in " + name
	if o.tokenFile != "" {
		c.authorize = func(r *http.Request) { r.Header.Set("Authorization", "Bearer "+secret) }
		c.refused = "the instance refuses the token in " + name + "; a sidecar accepts the one in its AdminTokenFile, at AdminListen; Orthanc needs --user and --password-file"
	}
	return c, nil
}

// maxAnswer bounds what an instance may say.
const maxAnswer = 1 << 20

// get asks an instance for what stands at a route.
func (c *instanceClient) get(ctx context.Context, instance, route string, into any) asked {
	if err := c.ask(ctx, http.MethodGet, instance+"/dicomweb-oauth/"+route, into); err != nil {
		return asked{instance, err.Error()}
	}
	return asked{URL: instance}
}

func (c *instanceClient) ask(ctx context.Context, method, url string, into any) error {
	body, err := c.read(ctx, method, url)
	if err != nil {
		return through(url, err)
	}
	envelope := struct{ Data any }{into}
	if err := json.Unmarshal(body, &envelope); err != nil {
		return through(url, fmt.Errorf("the answer is not the status of an orthanc-oauth: %w", err))
	}
	return nil
}

// through adds to an error that a proxy was asked, which may be whose fault it is.
func through(at string, err error) error {
	u, _ := url.Parse(at) // instanceAt has done so
	if ambiguity := netutil.FindProxyAmbiguity(u, "", os.Getenv); ambiguity != nil {
		return fmt.Errorf("%w; %s", err, ambiguity)
	}
	if proxy, _ := netutil.ProxyFor(u, ""); proxy != nil {
		return fmt.Errorf("%w; asked through the proxy %s; NO_PROXY=%s goes without", err, proxy.Host, sanitize.Word(u.Hostname(), "host"))
	}
	return err
}

// read returns an answer as it is.
func (c *instanceClient) read(ctx context.Context, method, url string) ([]byte, error) {
	res, err := c.send(ctx, method, url)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	switch res.StatusCode {
	case http.StatusOK:
		return io.ReadAll(io.LimitReader(res.Body, maxAnswer))
	case http.StatusServiceUnavailable: // An unhealthy instance sends its status, a busy one an error.
		body, err := io.ReadAll(io.LimitReader(res.Body, maxAnswer))
		var answer struct{ Data reply.ErrorBody }
		if json.Unmarshal(body, &answer) == nil && answer.Data.ErrorCode != "" {
			return nil, errorWithAdvice(answer.Data)
		}
		return body, err
	case http.StatusBadRequest: // as Go's servers say it
		return nil, fmt.Errorf("the instance answered %s; does it require https?", res.Status)
	}
	return nil, fmt.Errorf("the instance answered %s", res.Status)
}

// refusedError says that an instance does not take the operator's credentials.
type refusedError string

func (e refusedError) Error() string { return string(e) }

// send returns an answer of whatever status but those that say that nobody was asked.
func (c *instanceClient) send(ctx context.Context, method, at string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, at, nil)
	if err != nil {
		return nil, err
	}
	c.authorize(req)
	res, err := c.http.Do(req)
	if err != nil {
		return nil, c.explain(err)
	}
	switch res.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden:
		err = c.refusal(req.URL.Hostname())
	case http.StatusNotFound:
		err = notFound(res.Body)
	default:
		return res, nil
	}
	res.Body.Close()
	return nil, err
}

// refusal says what a 401 or 403 means. Orthanc gives the first to right credentials as
// well, from another machine and with Debian's configuration.
func (c *instanceClient) refusal(host string) error {
	if netutil.IsLoopback(host) {
		return refusedError(c.refused)
	}
	return refusedError(c.refused + "; an Orthanc refuses all other machines unless RemoteAccessAllowed is true")
}

// explain says why there is no answer, without the address, which stands beside it.
func (c *instanceClient) explain(err error) error {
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

// notFound tells an instance that lacks what was asked for from somebody else.
func notFound(body io.Reader) error {
	var answer struct{ Data reply.ErrorBody }
	if json.NewDecoder(io.LimitReader(body, maxAnswer)).Decode(&answer) != nil || answer.Data.ErrorCode == "" {
		return errors.New("there is no orthanc-oauth at this address")
	}
	if answer.Data.Message == admin.NoRoute {
		return errors.New("the instance does not know this: it is a sidecar, or older than this command")
	}
	return errorWithAdvice(answer.Data)
}

func errorWithAdvice(e reply.ErrorBody) error {
	return errors.New(strings.Join(append([]string{e.Message}, e.Troubleshooting...), "; "))
}
