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
	"strings"
	"sync"
	"time"

	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/sanitize"
)

// Way is how a host is reached: the provider of tokens, or the archive.
type Way struct {
	Whose     string          // "provider" or "archive": what findings are called
	URL       string          // of which scheme, host and port count
	Transport *http.Transport // as requests take it; of this look alone
	Key       string          // the setting that holds URL
	Verify    string          // the one that can name a CA
}

// Reach makes one connection, asks for nothing with it, and says how DNS, TCP and TLS went,
// for how long the certificate is good, and how far the clocks are apart.
func (w Way) Reach(ctx context.Context) []Finding {
	defer w.Transport.CloseIdleConnections()
	t := &traced{}
	ctx, attempt := netutil.WithProxyAttempt(ctx)
	req, err := http.NewRequestWithContext(httptrace.WithClientTrace(ctx, t.hooks()), http.MethodHead, w.URL, nil)
	if err != nil {
		return []Finding{w.wrong("connection", "the address cannot be read", "correct "+w.Key)}
	}
	u := &url.URL{Scheme: req.URL.Scheme, Host: req.URL.Host, Path: "/"}
	req.URL = u
	through := ""
	if proxy, _ := w.Transport.Proxy(req); proxy != nil {
		through = " through the proxy " + proxy.Host
	}
	sent := time.Now()
	resp, err := w.Transport.RoundTrip(req)
	if err != nil {
		found := w.failed(u, t, err)
		if ambiguous, ok := errors.AsType[*netutil.AmbiguousProxyError](attempt.Explain(err)); ok {
			failure := &found[len(found)-1]
			failure.Do = ambiguous.Hint + "; " + failure.Do
		}
		return found
	}
	defer resp.Body.Close()
	attempt.Answered(resp)
	found := []Finding{{w.Whose + " connection", Right, u.Host + " answers" + t.where(u) + through, ""}}
	if seen, do := netutil.Trouble(t.slowDNS(), w.Key); seen != "" {
		found = append(found, Finding{w.Whose + " name", Note, seen, do})
	}
	if resp.TLS != nil {
		found = append(found, w.certificate(resp.TLS))
	}
	return append(found, w.clock(resp.Header.Get("Date"), sent, time.Now())...)
}

func (w Way) wrong(what, seen, do string) Finding {
	return Finding{w.Whose + " " + what, Wrong, seen, do}
}

// failed says at which step the way ends.
func (w Way) failed(u *url.URL, t *traced, err error) []Finding {
	name, do := netutil.Trouble(err, w.Key)
	op, _ := errors.AsType[*net.OpError](err)
	host := u.Hostname()
	switch {
	case op != nil && op.Op == "proxyconnect":
		return []Finding{w.wrong("connection", "the HTTP proxy cannot be reached: "+last(err), "correct Orthanc's HttpProxy, or http_proxy and https_proxy")}
	case name != "":
		return []Finding{w.wrong("connection", name, do)}
	case netutil.IsTLS(err):
		do := cmp.Or(w.renew(err), netutil.Hint(err, w.Whose, w.Key, w.Verify), "look at the certificate: openssl s_client -connect "+sanitize.Word(address(u), "host:port")+" -servername "+sanitize.Word(host, "host"))
		return []Finding{
			{w.Whose + " connection", Right, u.Host + " answers" + t.where(u), ""},
			w.wrong("certificate", "TLS fails: "+last(err)+issuer(err), do),
		}
	case netutil.IsTimeout(err):
		return []Finding{w.wrong("connection", u.Host+" does not answer in time"+t.where(u), "open the firewalls between this machine and "+address(u)+", and see that it runs")}
	case netutil.IsDial(err):
		return []Finding{w.wrong("connection", u.Host+" cannot be reached: "+last(err), "check that it is running at "+address(u)+", and correct "+w.Key+" if it is elsewhere")}
	}
	return []Finding{w.wrong("connection", u.Host+" gives no answer in HTTP", "correct the scheme and the port in "+w.Key+", and look for a proxy or a firewall on the way")}
}

// renew is what to do about a certificate whose time is not now.
func (w Way) renew(err error) string {
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); !ok || invalid.Reason != x509.Expired {
		return ""
	}
	return "ask the administrator of the " + w.Whose + " to renew its certificate, or correct this machine's clock if that is wrong: timedatectl status"
}

// address is host and port.
func address(u *url.URL) string {
	return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), map[string]string{"https": "443"}[u.Scheme], "80"))
}

// last is the end of an error's chain: what is before it names addresses again.
func last(err error) string {
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return err.Error()
}

// issuer names who has signed a certificate that nobody here knows.
func issuer(err error) string {
	unknown, ok := errors.AsType[x509.UnknownAuthorityError](err)
	if !ok || unknown.Cert == nil {
		return ""
	}
	return fmt.Sprintf(" (issued by %q)", unknown.Cert.Issuer.String())
}

// renewBy is when a certificate should have been renewed: most are a month before their
// end, and those that live for days at two thirds of their life.
func renewBy(c *x509.Certificate) time.Time {
	return c.NotAfter.Add(-min(14*24*time.Hour, c.NotAfter.Sub(c.NotBefore)/5))
}

func (w Way) certificate(state *tls.ConnectionState) Finding {
	first := state.PeerCertificates[0]
	for _, c := range state.PeerCertificates {
		if c.NotAfter.Before(first.NotAfter) {
			first = c
		}
	}
	seen := fmt.Sprintf("%s, good for %s, until %s", tls.VersionName(state.Version), span(time.Until(first.NotAfter)), first.NotAfter.UTC().Format(time.DateOnly))
	if c := w.Transport.TLSClientConfig; c != nil && c.InsecureSkipVerify {
		return Finding{w.Whose + " certificate", Note, seen + "; it is not verified", "name the CA's file in " + w.Verify + ", so that nobody can intercept the connection"}
	}
	if time.Now().After(renewBy(first)) {
		return w.wrong("certificate", seen, fmt.Sprintf("ask the administrator of the %s to renew the certificate of %s before that day; after it every request fails", w.Whose, first.Subject.CommonName))
	}
	return Finding{w.Whose + " certificate", Right, seen, ""}
}

// maxSkew is how far two clocks may be apart. Servers that compare a token's times with
// their clock allow for one to five minutes.
const maxSkew = time.Minute

func (w Way) clock(date string, sent, got time.Time) []Finding {
	there, err := http.ParseTime(date)
	if err != nil {
		return nil
	}
	name := w.Whose + " clock"
	here := sent.Add(got.Sub(sent) / 2)
	off := here.Sub(there.Add(500 * time.Millisecond)) // it has whole seconds
	if off.Abs() < maxSkew {
		return []Finding{{name, Right, "as here, to " + max(time.Second, off.Abs().Round(time.Second)).String(), ""}}
	}
	how := "ahead of"
	if off < 0 {
		how = "behind"
	}
	return []Finding{{
		name, Wrong, fmt.Sprintf("this machine's clock is %s %s the %s's", off.Abs().Round(time.Second), how, w.Whose),
		"let the machine that is wrong take its time from the network; here: timedatectl status",
	}}
}

// span is a time in the unit in which one thinks of it.
func span(d time.Duration) string {
	switch days := int(d / (24 * time.Hour)); {
	case days > 1:
		return fmt.Sprintf("%d days", days)
	case d > 2*time.Hour:
		return fmt.Sprintf("%d hours", int(d/time.Hour))
	}
	return d.Round(time.Second).String()
}

// traced is what a request tells on its way. Its hooks run on goroutines of net/http's.
type traced struct {
	mu        sync.Mutex
	connected []string // addresses
	host      string   // the name that was looked up
	asked     time.Time
	lookup    time.Duration
}

func (t *traced) hooks() *httptrace.ClientTrace {
	return &httptrace.ClientTrace{
		DNSStart: func(i httptrace.DNSStartInfo) {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.host, t.asked = i.Host, time.Now()
		},
		DNSDone: func(httptrace.DNSDoneInfo) {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.lookup = time.Since(t.asked)
		},
		ConnectDone: func(_, addr string, err error) {
			if err == nil {
				t.mu.Lock()
				defer t.mu.Unlock()
				t.connected = append(t.connected, addr)
			}
		},
	}
}

// slowDNS returns what a lookup would have failed with that had no time for a second server,
// if it has asked one: resolvers do so after 5 s.
func (t *traced) slowDNS() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.lookup < 4*time.Second {
		return nil
	}
	return &net.DNSError{Err: "slow", Name: t.host, IsTimeout: true}
}

// where says at which address a host was met, unless that is its name.
func (t *traced) where(u *url.URL) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.connected) == 0 || t.connected[0] == u.Host {
		return ""
	}
	return " at " + strings.Join(t.connected, ", ")
}
