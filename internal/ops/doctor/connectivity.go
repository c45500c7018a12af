package doctor

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/oscmd"
	"orthanc-oauth/internal/util/sanitize"
	"orthanc-oauth/internal/util/wording"
)

// Target is a host whose connectivity is checked: the identity provider or the archive.
type Target struct {
	Role          string          // "provider" or "archive"; prefixes the names of findings
	URL           string          // its query is never sent
	Transport     *http.Transport // configured as for real requests, but used only by this check
	URLSetting    string          // name of the setting that holds URL
	VerifySetting string          // name of the setting that can specify a CA file
}

// Connection is the result of checking a Target.
type Connection struct {
	Findings []Finding
	clock    *clockOffset // nil if unknown; otherwise the last finding is about the clock
}

// CheckConnection sends one HEAD request without credentials to the target's root. It reports
// whether DNS, TCP and TLS work, how long the certificate remains valid, and how far the two clocks
// differ. A gateway may hang up on the paths that it does not serve, so the request is then repeated
// with the target's own path.
func (t Target) CheckConnection(ctx context.Context) Connection {
	defer t.Transport.CloseIdleConnections()
	t.Transport.OnProxyConnectResponse = checkProxyResponse
	trace := &connectionTrace{}
	ctx, attempt := netutil.WithProxyAttempt(ctx)
	req, err := http.NewRequestWithContext(httptrace.WithClientTrace(ctx, trace.hooks()), http.MethodHead, t.URL, nil)
	if err != nil {
		return Connection{Findings: []Finding{t.failedFinding("connection", "the address is not a valid URL", "correct "+t.URLSetting)}}
	}
	u := &url.URL{Scheme: req.URL.Scheme, Host: req.URL.Host, Path: "/"}
	ownURL := &url.URL{Scheme: u.Scheme, Host: u.Host, Path: req.URL.Path, RawPath: req.URL.RawPath}
	req.URL = u
	through := ""
	proxy, _ := t.Transport.Proxy(req)
	if proxy != nil {
		through = " through the proxy " + proxy.Host
	}
	sentAt := time.Now()
	resp, err := t.Transport.RoundTrip(req)
	if err != nil && trace.hasSentRequest() && ctx.Err() == nil {
		req = req.Clone(req.Context())
		req.URL = ownURL
		sentAt = time.Now()
		resp, err = t.Transport.RoundTrip(req)
	}
	if err != nil {
		findings := t.explainFailure(u, trace, err)
		if ambiguous, ok := errors.AsType[*netutil.AmbiguousProxyError](attempt.Explain(err)); ok {
			failure := &findings[len(findings)-1]
			failure.Fix = ambiguous.Hint + "; " + failure.Fix
		} else if netutil.MayProxyRespond(proxy, u) {
			findings[len(findings)-1].Fix += "; " + netutil.AdviseBypass(proxy, u)
		}
		return Connection{Findings: findings}
	}
	defer resp.Body.Close()
	if finding, ok := t.explainProxyResponse(resp, proxy, u); ok {
		return Connection{Findings: []Finding{finding}}
	}
	findings := []Finding{{Name: t.Role + " connection", State: StateOK, Observed: u.Host + " responds" + trace.addressSuffix(u) + through}}
	if observed, fix := netutil.DNSHint(trace.slowDNSError(), t.URLSetting); observed != "" {
		findings = append(findings, Finding{Name: t.Role + " name", State: StateNote, Observed: observed, Fix: fix})
	}
	if resp.TLS != nil {
		findings = append(findings, t.certificateFinding(resp.TLS))
	}
	clock := readClock(resp.Header.Get("Date"), sentAt, time.Now())
	if clock != nil {
		findings = append(findings, t.clockFinding(clock.estimate()))
	}
	return Connection{findings, clock}
}

// aspectCertificate ends the name of each finding about a certificate.
const aspectCertificate = "certificate"

func (t Target) failedFinding(aspect, observed, fix string) Finding {
	return Finding{Name: t.Role + " " + aspect, State: StateFailed, Observed: observed, Fix: fix}
}

// proxyRefusalError means that the HTTP proxy refused a CONNECT. It keeps none of the proxy's text,
// which could repeat the proxy password.
type proxyRefusalError struct {
	status int
	auth   netutil.ProxyAuth
}

// Error implements error.
func (e *proxyRefusalError) Error() string {
	return fmt.Sprintf("the HTTP proxy responded to CONNECT with status %d", e.status)
}

func checkProxyResponse(_ context.Context, _ *url.URL, _ *http.Request, resp *http.Response) error {
	if resp.StatusCode == http.StatusOK {
		return nil
	}
	return &proxyRefusalError{resp.StatusCode, netutil.ParseProxyAuth(resp.Header)}
}

// explainProxyResponse returns a finding if a response may be the proxy's own error. Such a response
// shows neither that the target responds, nor its clock.
func (t Target) explainProxyResponse(resp *http.Response, proxy, u *url.URL) (finding Finding, ok bool) {
	switch {
	case !netutil.MayProxyRespond(proxy, u):
	case resp.StatusCode == http.StatusProxyAuthRequired:
		cause, fix := netutil.ParseProxyAuth(resp.Header).Hint()
		return t.failedFinding("connection", fmt.Sprintf("%s (status %d)", cause, resp.StatusCode), fix+"; "+netutil.AdviseBypass(proxy, u)), true
	case resp.StatusCode >= http.StatusInternalServerError: // It is only a note, because a working target may respond so to HEAD.
		observed := fmt.Sprintf("the proxy %s returned status %d, so it may be unable to reach %s", proxy.Host, resp.StatusCode, u.Host)
		return Finding{Name: t.Role + " connection", State: StateNote, Observed: observed, Fix: netutil.AdviseBypass(proxy, u)}, true
	}
	return Finding{}, false
}

// explainFailure returns findings that name the step at which the connection failed.
func (t Target) explainFailure(u *url.URL, trace *connectionTrace, err error) []Finding {
	dnsProblem, fix := netutil.DNSHint(err, t.URLSetting)
	op, _ := errors.AsType[*net.OpError](err)
	refusal, proxyRefused := errors.AsType[*proxyRefusalError](err)
	host := u.Hostname()
	switch {
	case proxyRefused:
		cause, fix := netutil.ProxyRefusalHint(refusal.status, refusal.auth, t.Role, t.URLSetting)
		return []Finding{t.failedFinding("connection", fmt.Sprintf("%s (status %d)", cause, refusal.status), fix)}
	case op != nil && op.Op == "proxyconnect":
		return []Finding{t.failedFinding("connection", "the HTTP proxy cannot be reached: "+rootCause(err), "correct Orthanc's HttpProxy setting, or the environment variables http_proxy and https_proxy")}
	case dnsProblem != "":
		return []Finding{t.failedFinding("connection", dnsProblem, fix)}
	case netutil.IsTLS(err):
		inspect := hint.New("", "to inspect the certificate, run "+oscmd.InspectCertificate(sanitize.ShellArgOrPlaceholder(hostPort(u), "host:port"), sanitize.ShellArgOrPlaceholder(host, "host")))
		h := cmp.Or(hint.New("", t.expiredCertificateFix(err)), netutil.TLSHint(err, t.Role, t.URLSetting, t.VerifySetting), t.clientCertificateHint(err), inspect)
		certificate := t.failedFinding(aspectCertificate, "TLS fails: "+rootCause(err)+unknownIssuerSuffix(err), h.String())
		_, certificate.tlsFix = h.Parts()
		return []Finding{{Name: t.Role + " connection", State: StateOK, Observed: u.Host + " responds" + trace.addressSuffix(u)}, certificate}
	case trace.isHandshakeUnfinished():
		return []Finding{t.failedFinding("connection", u.Host+" accepts the TCP connection, but the TLS handshake does not finish",
			netutil.CheckMTU+"; also check for a firewall that inspects TLS, and the scheme and the port in "+t.URLSetting)}
	case netutil.IsTimeout(err):
		return []Finding{t.failedFinding("connection", u.Host+" did not respond before the timeout"+trace.addressSuffix(u), "check that "+hostPort(u)+" is running, and that the firewalls allow connections to it from this machine")}
	case netutil.IsDial(err):
		return []Finding{t.failedFinding("connection", u.Host+" cannot be reached: "+rootCause(err), "check that the "+t.Role+" is running at "+hostPort(u)+", or correct "+t.URLSetting)}
	}
	return []Finding{t.failedFinding("connection", u.Host+" accepts the connection but sends no HTTP response", "correct the scheme and the port in "+t.URLSetting+", and check whether a proxy or firewall interferes")}
}

// expiredCertificateFix returns advice if err reports a certificate that has expired or is not yet
// valid, and "" otherwise.
func (t Target) expiredCertificateFix(err error) string {
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); !ok || invalid.Reason != x509.Expired {
		return ""
	}
	return "ask the administrator of the " + t.Role + " to renew its certificate, and check this machine's clock (" + oscmd.CheckClock() + ")"
}

// clientCertificateHint returns advice if err reports that the target requires or rejects a client
// certificate, and the zero Hint otherwise.
func (t Target) clientCertificateHint(err error) hint.Hint {
	if !netutil.HasTLSAlert(err, netutil.ClientCertAlerts) {
		return hint.Hint{}
	}
	return hint.New("the "+t.Role+" requires a client certificate, or does not accept the configured one", "check CertificateFile and CertificateKeyFile")
}

// hostPort returns the host and port of u, using the scheme's default port if u has none.
func hostPort(u *url.URL) string {
	return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), map[string]string{"https": "443"}[u.Scheme], "80"))
}

// rootCause returns the text of the innermost error. The errors that wrap it only repeat addresses.
func rootCause(err error) string {
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return err.Error()
}

// unknownIssuerSuffix names the certificate's issuer if err reports an unknown CA, and returns ""
// otherwise.
func unknownIssuerSuffix(err error) string {
	unknown, ok := errors.AsType[x509.UnknownAuthorityError](err)
	if !ok || unknown.Cert == nil {
		return ""
	}
	return fmt.Sprintf(" (issued by %q)", unknown.Cert.Issuer.String())
}

// renewalDueAt returns the time by which c should have been renewed. It allows for usual practice:
// most certificates are renewed a month before they expire, and short-lived ones after two thirds
// of their lifetime.
func renewalDueAt(c *x509.Certificate) time.Time {
	return c.NotAfter.Add(-min(14*24*time.Hour, c.NotAfter.Sub(c.NotBefore)/5))
}

// limitingCertificate returns the certificate whose expiry ends the trust in a target. A server may also
// send certificates that verification does not need, such as an expired cross-signature.
func limitingCertificate(state *tls.ConnectionState) *x509.Certificate {
	byExpiry := func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }
	if len(state.VerifiedChains) == 0 {
		return state.PeerCertificates[0]
	}
	var limits []*x509.Certificate
	for _, chain := range state.VerifiedChains {
		limits = append(limits, slices.MinFunc(chain, byExpiry))
	}
	return slices.MaxFunc(limits, byExpiry)
}

// certificateFinding reports how long the target's certificates remain valid.
func (t Target) certificateFinding(state *tls.ConnectionState) Finding {
	firstToExpire := limitingCertificate(state)
	observed := fmt.Sprintf("%s, valid for %s, until %s", tls.VersionName(state.Version), wording.Duration(time.Until(firstToExpire.NotAfter)), firstToExpire.NotAfter.UTC().Format(time.DateOnly))
	if c := t.Transport.TLSClientConfig; c != nil && c.InsecureSkipVerify {
		return Finding{Name: t.Role + " " + aspectCertificate, State: StateNote, Observed: observed + "; the certificate is not verified", Fix: "set " + t.VerifySetting + " to the CA's certificate file, so that the connection cannot be intercepted"}
	}
	if time.Now().After(renewalDueAt(firstToExpire)) {
		return t.failedFinding(aspectCertificate, observed, fmt.Sprintf("ask the administrator of the %s to renew the certificate of %s before it expires; after that, every request will fail", t.Role, firstToExpire.Subject.CommonName))
	}
	return Finding{Name: t.Role + " " + aspectCertificate, State: StateOK, Observed: observed}
}

// connectionTrace records the DNS lookup and the connections of one request. Its hooks run on
// goroutines of net/http.
type connectionTrace struct {
	mu              sync.Mutex
	connected       []string // addresses
	host            string   // the name that was looked up
	lookupStartedAt time.Time
	lookupDuration  time.Duration
	inHandshake     bool // a TLS handshake has begun and has not succeeded
	hasSent         bool // a request has been written
}

func (trace *connectionTrace) hooks() *httptrace.ClientTrace {
	return &httptrace.ClientTrace{
		DNSStart: func(i httptrace.DNSStartInfo) {
			trace.mu.Lock()
			defer trace.mu.Unlock()
			trace.host, trace.lookupStartedAt = i.Host, time.Now()
		},
		DNSDone: func(httptrace.DNSDoneInfo) {
			trace.mu.Lock()
			defer trace.mu.Unlock()
			trace.lookupDuration = time.Since(trace.lookupStartedAt)
		},
		ConnectDone: func(_, addr string, err error) {
			trace.mu.Lock()
			defer trace.mu.Unlock()
			if err == nil && !slices.Contains(trace.connected, addr) {
				trace.connected = append(trace.connected, addr)
			}
		},
		WroteHeaders: func() {
			trace.mu.Lock()
			defer trace.mu.Unlock()
			trace.hasSent = true
		},
		TLSHandshakeStart: func() { trace.setInHandshake(true) },
		TLSHandshakeDone:  func(_ tls.ConnectionState, err error) { trace.setInHandshake(err != nil) },
	}
}

func (trace *connectionTrace) setInHandshake(inHandshake bool) {
	trace.mu.Lock()
	defer trace.mu.Unlock()
	trace.inHandshake = inHandshake
}

func (trace *connectionTrace) hasSentRequest() bool {
	trace.mu.Lock()
	defer trace.mu.Unlock()
	return trace.hasSent
}

func (trace *connectionTrace) isHandshakeUnfinished() bool {
	trace.mu.Lock()
	defer trace.mu.Unlock()
	return trace.inHandshake
}

// slowDNSError returns a DNS timeout error if the lookup was slow enough to suggest that the first
// name server did not respond, and nil otherwise. Resolvers try the second server after 5 s, so a
// lookup with a shorter time limit would have failed with this error.
func (trace *connectionTrace) slowDNSError() error {
	trace.mu.Lock()
	defer trace.mu.Unlock()
	if trace.lookupDuration < 4*time.Second {
		return nil
	}
	return &net.DNSError{Err: "slow", Name: trace.host, IsTimeout: true}
}

// addressSuffix returns " at " and the addresses that were connected to. It returns "" if there are
// none or u already contains the address.
func (trace *connectionTrace) addressSuffix(u *url.URL) string {
	trace.mu.Lock()
	defer trace.mu.Unlock()
	if len(trace.connected) == 0 || trace.connected[0] == u.Host {
		return ""
	}
	return " at " + strings.Join(trace.connected, ", ")
}
