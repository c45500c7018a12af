package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/tokens/provider"
)

// The tests in this file cover the provider faults (chaos/faults.md, 22-32). They run a real sidecar
// that has one server, with its own scripted provider, for each fault.

// providerFault is a bad response of the provider, with the effects that the caller and the
// provider must see.
type providerFault struct {
	name          string
	wantText      string // the entry of plantedTexts that the caller must see, if any
	answer        idptest.Response
	server        map[string]any // changes to the server's configuration
	status        int            // expected status on the data path
	code          string
	maxRequests   int           // most token requests allowed for one acquisition
	minRetryAfter time.Duration // shortest Retry-After that the caller may get
	minPause      time.Duration // shortest time between two acquisitions, if Retry-After does not imply it
}

const jsonContentType = "application/json"

func rawJSONAnswer(body string) idptest.Response {
	return idptest.Response{Kind: idptest.Raw, Header: map[string]string{"Content-Type": jsonContentType}, Body: body}
}

func tokenAnswer(bytes string) idptest.Response { return idptest.Response{AccessToken: bytes} }

// plantedTexts are parts of the provider's responses that must never appear in a log.
var plantedTexts = []string{"Sign in", "half-a-token", "X-Planted", "planted-body"}

var providerFaults = []providerFault{
	{name: "refused-basic", answer: refusalAnswer(401, "invalid_client"), server: authStyle("basic"), status: 502, code: "AUTH-001", maxRequests: 1, minRetryAfter: 28 * time.Second},
	{name: "refused-auto", answer: refusalAnswer(401, "invalid_client"), status: 502, code: "AUTH-001", maxRequests: 2, minRetryAfter: 28 * time.Second},
	{name: "refused-as-200", answer: rawJSONAnswer(`{"error":"invalid_client"}`), status: 502, code: "AUTH-001", maxRequests: 2, minRetryAfter: 28 * time.Second},
	{name: "refused-as-403", answer: idptest.Response{Kind: idptest.Raw, Status: 403}, status: 502, code: "AUTH-001", maxRequests: 2, minRetryAfter: 28 * time.Second},
	{name: "bad-scope", answer: refusalAnswer(400, "invalid_scope"), status: 502, code: "AUTH-002", maxRequests: 1, minRetryAfter: 28 * time.Second},
	{name: "unavailable", answer: idptest.Response{Kind: idptest.Raw, Status: 503, Body: "planted-body"}, wantText: "planted-body", status: 503, code: "AUTH-003", maxRequests: 3},
	{name: "broken", answer: idptest.Response{Kind: idptest.HTML, Status: 500}, status: 503, code: "AUTH-003", maxRequests: 3},
	{name: "throttled", answer: idptest.Response{Kind: idptest.Throttle}, status: 503, code: "AUTH-003", maxRequests: 1},
	{name: "throttled-until-a-date", answer: idptest.Response{Kind: idptest.Throttle, RetryAfterDate: 20 * time.Second}, status: 503, code: "AUTH-003", maxRequests: 1, minRetryAfter: 17 * time.Second},
	{name: "throttled-for-a-day", answer: idptest.Response{Kind: idptest.Throttle, RetryAfter: "86400"}, status: 503, code: "AUTH-003", maxRequests: 1, minRetryAfter: 9 * time.Minute},
	{name: "html", answer: idptest.Response{Kind: idptest.HTML}, status: 502, code: "TOK-005", maxRequests: 1, minRetryAfter: 3 * time.Second},
	{name: "empty", answer: idptest.Response{Kind: idptest.Empty}, status: 502, code: "TOK-005", maxRequests: 1, minRetryAfter: 3 * time.Second},
	{name: "malformed", answer: idptest.Response{Kind: idptest.Malformed}, status: 502, code: "TOK-005", maxRequests: 1, minRetryAfter: 3 * time.Second},
	{name: "array", answer: rawJSONAnswer(`["planted-body"]`), status: 502, code: "TOK-005", maxRequests: 1, minRetryAfter: 3 * time.Second},
	{name: "no-token", answer: rawJSONAnswer(`{"token_type":"Bearer","expires_in":60}`), status: 502, code: "TOK-005", maxRequests: 1, minRetryAfter: 3 * time.Second},
	{name: "mac-token", answer: idptest.Response{TokenType: "mac"}, status: 502, code: "TOK-005", maxRequests: 1, minRetryAfter: 3 * time.Second},
	{name: "endless", answer: idptest.Response{Kind: idptest.Endless}, status: 502, code: "TOK-005", maxRequests: 1, minRetryAfter: 3 * time.Second},
	{name: "gigabyte", answer: idptest.Response{Kind: idptest.Huge}, status: 502, code: "TOK-005", maxRequests: 1, minRetryAfter: 3 * time.Second},
	{name: "dripping", answer: idptest.Response{Kind: idptest.Drip}, status: 504, code: "NET-001", maxRequests: 1, minPause: provider.DefaultTimeout / 2},
	{name: "silent", answer: idptest.Response{Kind: idptest.Hang}, status: 504, code: "NET-001", maxRequests: 1, minPause: provider.DefaultTimeout / 2},
	{name: "cut-short", answer: idptest.Response{Kind: idptest.Truncated}, status: 502, code: "NET-002", maxRequests: 3},
	{name: "reset", answer: idptest.Response{Kind: idptest.Reset}, status: 502, code: "NET-002", maxRequests: 3},
	{name: "token-with-line-end", answer: tokenAnswer("ey\r\nX-Planted: 1"), status: 502, code: "TOK-004", maxRequests: 1, minRetryAfter: 3 * time.Second},
	{name: "token-not-ascii", answer: tokenAnswer("tökén-X-Planted"), status: 502, code: "TOK-004", maxRequests: 1, minRetryAfter: 3 * time.Second},
	{name: "token-too-large", answer: tokenAnswer(strings.Repeat("A", 64<<10+1)), status: 502, code: "TOK-004", maxRequests: 1, minRetryAfter: 3 * time.Second},
}

func refusalAnswer(status int, code string) idptest.Response {
	return idptest.Response{Kind: idptest.Refuse, Status: status, Error: code}
}

func authStyle(s string) map[string]any { return map[string]any{"AuthStyle": s} }

// scriptedProvider is the identity provider of one server.
type scriptedProvider struct {
	*idptest.IdP
	issuer *idptest.Server
	server string
}

// addProvider starts a provider and adds a server that uses it to the section.
func (w *testWorld) addProvider(t *testing.T, section map[string]any, server string, opts idptest.ServerOptions, changes map[string]any) *scriptedProvider {
	t.Helper()
	p := &scriptedProvider{IdP: idptest.New(idptest.Options{Clients: []idptest.Client{w.client}}), server: server}
	p.issuer = startServer(t, p.IdP, opts)
	w.otherProviders = append(w.otherProviders, p.IdP)
	conf := w.serverConfig()
	conf["TokenEndpoint"] = p.issuer.URL + "/token"
	maps.Copy(conf, changes)
	section["Servers"].(map[string]any)[server] = conf
	return p
}

func TestProvider_ABadResponseCausesATypedErrorAndABackoff(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldOptions{})
	section := w.oauthSection("memory")
	providers := make([]*scriptedProvider, len(providerFaults))
	for i, f := range providerFaults {
		providers[i] = w.addProvider(t, section, f.name, idptest.ServerOptions{}, f.server)
		providers[i].Always(f.answer)
	}
	node := w.startSidecar(t, "node", section)
	t.Run("group", func(t *testing.T) {
		for i, f := range providerFaults {
			t.Run(f.name, func(t *testing.T) {
				t.Parallel()
				f.checkErrorAndBackoff(t, node, providers[i])
			})
		}
	})
	assertLive(t, node.Client)
	for _, text := range plantedTexts {
		if strings.Contains(node.Log(1<<20), text) {
			t.Errorf("the log repeats %q of a provider's answer", text)
		}
	}
}

// checkErrorAndBackoff sends one request and checks its error. It then sends several more, and
// checks that these cause no token request during the backoff.
func (f providerFault) checkErrorAndBackoff(t *testing.T, node *proctest.Sidecar, p *scriptedProvider) {
	began := time.Now()
	wait := retryAfter(f.assertFailedQuery(t, node))
	if wait+time.Since(began) < f.minRetryAfter { // Retry-After is the time that is left.
		t.Errorf("Retry-After is %v, want at least %v", wait, f.minRetryAfter)
	}
	first := min(p.Counts().Total, f.maxRequests)
	if first == 0 {
		t.Fatal("the provider got no request")
	}
	for range 3 {
		f.assertFailedQuery(t, node)
	}
	// A slow machine may get here after the backoff, so a further request is wrong only if it is early.
	if requests := p.Requests(); len(requests) > first {
		want := max(backend.MinBackoff, wait-time.Second, f.minPause) // Retry-After is rounded up.
		if pause := requests[first].At.Sub(requests[first-1].At); pause < want {
			t.Errorf("request %d came %v after the previous one, want a backoff of %v", first+1, pause, want)
		}
	}
}

// assertFailedQuery sends one request and asserts that the caller gets the expected error.
func (f providerFault) assertFailedQuery(t *testing.T, node *proctest.Sidecar) httpResponse {
	t.Helper()
	a, err := queryStudies(t.Context(), node, f.name)
	must(t, err)
	if a.status != f.status || a.parseError().Code != f.code {
		t.Fatalf("answer is %v, want %d with %s", a, f.status, f.code)
	}
	for _, text := range plantedTexts {
		// The caller may see the text of a refusal, but nothing from a response that might be a
		// grant.
		if visible := strings.Contains(string(a.body), text); visible != (text == f.wantText) {
			t.Errorf("the answer shows %q of the provider's: %v", text, visible)
		}
	}
	return a
}

func retryAfter(a httpResponse) time.Duration {
	seconds, _ := strconv.Atoi(a.header.Get("Retry-After")) // 0 if the header is missing
	return time.Duration(seconds) * time.Second
}

// lifetimeCase is a value of expires_in with its expected interpretation.
type lifetimeCase struct {
	name   string
	answer idptest.Response
	want   time.Duration // the lifetime that the node must assume
}

func expiresInAnswer(value string) idptest.Response {
	return idptest.Response{ExpiresIn: json.RawMessage(value)}
}

// lifetimeAnswer announces a lifetime. The archive accepts the token for an hour, so a request that a
// slow machine delays on its way is not rejected.
func lifetimeAnswer(d time.Duration) idptest.Response {
	return expiresInAnswer(strconv.Itoa(int(d.Seconds())))
}

var lifetimeCases = []lifetimeCase{
	{"missing", idptest.Response{NoExpiresIn: true}, 300 * time.Second},
	{"null", expiresInAnswer("null"), 300 * time.Second},
	{"zero", expiresInAnswer("0"), 300 * time.Second},
	{"negative", expiresInAnswer("-1"), 300 * time.Second},
	{"absurd", expiresInAnswer("1e30"), 300 * time.Second},
	{"object", expiresInAnswer("{}"), 300 * time.Second},
	{"string", expiresInAnswer(`"3600"`), time.Hour},
	{"fraction", expiresInAnswer("3599.5"), 3599 * time.Second},
	{"week", expiresInAnswer("604800"), 24 * time.Hour},
	{"half-minute", lifetimeAnswer(30 * time.Second), 30 * time.Second},
}

// This test covers rows 28 to 31 of the fault tables.
func TestProvider_TokensAreCachedWithAnyExpiresIn(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldOptions{})
	section := w.oauthSection("memory")
	providers := make([]*scriptedProvider, len(lifetimeCases))
	for i, l := range lifetimeCases {
		providers[i] = w.addProvider(t, section, l.name, idptest.ServerOptions{}, nil)
		providers[i].Always(l.answer)
	}
	short := w.addProvider(t, section, "one-second", idptest.ServerOptions{}, nil)
	short.Always(lifetimeAnswer(time.Second))
	node := w.startSidecar(t, "node", section)
	for i, l := range lifetimeCases {
		t.Run(l.name, func(t *testing.T) { l.checkAssumedLifetime(t, node, providers[i]) })
	}
	t.Run("one-second", func(t *testing.T) { checkOneSecondTokens(t, node, short) })
}

func (l lifetimeCase) checkAssumedLifetime(t *testing.T, node *proctest.Sidecar, p *scriptedProvider) {
	begin := time.Now()
	for range 5 {
		must(t, checkQuery(t.Context(), node, l.name))
	}
	view, err := getServers(t.Context(), node.Client)
	must(t, err)
	left, slack := time.Duration(view[l.name].ExpiresIn)*time.Second, time.Since(begin)+time.Second
	if want := usableLifetime(l.want); left > want || left < want-slack {
		t.Errorf("the node considers the token usable for %v, want %v", left, want)
	}
	if n := p.Counts().Total; n != 1 && time.Since(begin) < l.want/2 {
		t.Errorf("5 calls cost %d requests, want 1", n)
	}
}

// usableLifetime returns how long a token with the given lifetime is handed out (protocol.md,
// Time).
func usableLifetime(life time.Duration) time.Duration {
	return life - min(max(life/50, time.Second), time.Minute, life/4)
}

// checkOneSecondTokens sends requests while the provider grants one-second tokens. The token must be
// renewed, and the calls between two renewals must share it.
func checkOneSecondTokens(t *testing.T, node *proctest.Sidecar, p *scriptedProvider) {
	begin := time.Now()
	calls := 0
	eventually(t, func(ctx context.Context) error {
		// On a slow machine, such a token can expire before the node has read it.
		if err := checkQuery(ctx, node, "one-second"); err != nil {
			return err
		}
		calls++
		if n := p.Counts().Total; n < 3 || calls < 30 {
			return fmt.Errorf("%d calls with %d token requests so far", calls, n)
		}
		return nil
	})
	// Allow one request per half lifetime, plus the initial burst of three.
	n := p.Counts().Total
	if limit := int(time.Since(begin)/(500*time.Millisecond)) + 3; n > limit {
		t.Errorf("%d calls cost %d requests, want at most %d", calls, n, limit)
	}
}

// This test covers rows 22 and 23 of the fault tables, and the status that an orchestrator sees
// meanwhile.
func TestProvider_AnOutageFailsRequestsOnlyAfterTheTokenExpires(t *testing.T) {
	t.Parallel()
	const lifetime = 10 * time.Second
	w := newWorld(t, worldOptions{})
	w.idp.Always(lifetimeAnswer(lifetime))
	section := w.oauthSection("memory")
	// Without retries, the node notices the outage as soon as the renewal is due.
	once := w.serverConfig()
	once["ResilienceConfig"] = map[string]any{"RetryMaxAttempts": 1}
	section["Servers"] = map[string]any{archive: once}
	node := w.startSidecar(t, "node", section)
	usableUntil := time.Now().Add(usableLifetime(lifetime)) // at least
	mustQuery(t, node)
	w.idpServer.Down()
	expiredAt := time.Now().Add(lifetime) // at the latest

	eventually(t, func(ctx context.Context) error {
		sentAt := time.Now()
		s, statusErr := getStatus(ctx, node.Client)
		queryErr := checkQuery(ctx, node, archive)
		isServing := queryErr == nil && statusErr == nil && s.Code == http.StatusOK
		switch {
		case !isServing && time.Now().Before(usableUntil):
			return proctest.Permanent(fmt.Errorf("with a valid token, the status is %+v: %w", s, errors.Join(statusErr, queryErr)))
		case queryErr == nil && sentAt.After(expiredAt):
			return proctest.Permanent(errors.New("an expired token was handed out"))
		case queryErr == nil:
			return errors.New("the token is still in use")
		}
		return nil
	})
	eventually(t, func(ctx context.Context) error { return checkQueryFails(ctx, node, http.StatusBadGateway, "NET-002") })
	assertLive(t, node.Client)
	s, err := getStatus(t.Context(), node.Client)
	if err != nil || s.Status != "unhealthy" || s.Code != http.StatusServiceUnavailable {
		t.Errorf("status without a token is %+v, %v", s, err)
	}

	must(t, w.idpServer.Up())
	eventually(t, func(ctx context.Context) error { return checkQuery(ctx, node, archive) })
	waitForStatus(t, node.Client, "healthy", "")
}

// checkQueryFails returns an error unless a request fails with the given status and code. A request
// that waits for a token until its time is up has the code NET-001.
func checkQueryFails(ctx context.Context, node *proctest.Sidecar, status int, code string) error {
	a, err := queryStudies(ctx, node, archive)
	if err == nil && (a.status != status || a.parseError().Code != code) {
		err = fmt.Errorf("answer is %v, want %d with %s", a, status, code)
	}
	return err
}

// This test covers row 23 of the fault tables.
func TestProvider_ASlowProviderGetsOneRequest(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldOptions{})
	w.idp.Always(idptest.Response{Delay: time.Second})
	node := w.startSidecar(t, "node", w.oauthSection("memory"))
	results := make(chan error, 20)
	for range cap(results) {
		go func() { results <- checkQuery(t.Context(), node, archive) }()
	}
	for range cap(results) {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
	w.assertTokenRequests(t, 1)
}

// A slow machine can miss the time between the renewal and the expiry of one token. The test
// therefore waits for a renewal during which a query succeeds. There is none if callers wait for
// renewals.
func TestProvider_ARenewalDelaysNoCaller(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldOptions{})
	node := w.startSidecar(t, "node", w.oauthSection("memory"))
	eventually(t, func(ctx context.Context) error { return w.checkQueryDuringRenewal(ctx, node) })
	if n := w.idp.Counts().MostOpen; n != 1 {
		t.Errorf("%d requests were open at once", n)
	}
}

// checkQueryDuringRenewal sends queries until one has succeeded while the provider is blocked on the
// node's next token request. It returns the error of the first query that fails.
func (w *testWorld) checkQueryDuringRenewal(ctx context.Context, node *proctest.Sidecar) error {
	answer := lifetimeAnswer(10 * time.Second)
	w.idp.Always(answer)
	if err := checkQuery(ctx, node, archive); err != nil {
		return err
	}
	release := make(chan struct{})
	defer close(release)
	answer.Hold = release
	w.idp.Always(answer)
	before := w.tokenRequests()
	for {
		isRenewing := w.tokenRequests() > before
		if err := checkQuery(ctx, node, archive); err != nil || isRenewing {
			return err
		}
		time.Sleep(sendInterval)
	}
}

// This test covers row 24 of the fault tables.
func TestProvider_TheWholeFleetObeysOneNodesRetryAfter(t *testing.T) {
	t.Parallel()
	const pause = 8 * time.Second
	w := newWorld(t, worldOptions{})
	w.idp.Script(idptest.Response{Kind: idptest.Throttle, RetryAfter: "8"})
	nodes := w.startGossipFleet(t, 3, nil)
	pauseEndsAt := time.Now().Add(pause) // at the earliest
	for _, n := range nodes {
		err := checkQueryFails(t.Context(), n, http.StatusServiceUnavailable, "AUTH-003")
		if err != nil && time.Now().Before(pauseEndsAt) {
			t.Errorf("%s during the pause: %v", n.Name, err)
		}
	}
	for _, n := range nodes {
		eventually(t, func(ctx context.Context) error { return checkQuery(ctx, n, archive) })
	}
	w.assertTokenRequests(t, 2)
	if r := w.idp.Requests(); r[1].At.Sub(r[0].At) < pause {
		t.Errorf("the fleet asked again after %v, the provider wanted %v", r[1].At.Sub(r[0].At), pause)
	}
}

// This test covers row 25 of the fault tables.
func TestProvider_AnUntrustedCertificateIsNeverAccepted(t *testing.T) {
	t.Parallel()
	ca, err := idptest.NewCA()
	must(t, err)
	wrong, err := ca.Server()
	must(t, err)
	old, err := ca.ExpiredServer()
	must(t, err)
	w := newWorld(t, worldOptions{})
	bundle := w.writeFile(t, "ca.pem", string(ca.PEM()))
	section := w.oauthSection("memory")
	untrusted := w.addProvider(t, section, "stranger", idptest.ServerOptions{TLS: wrong}, nil)
	// The next two servers both trust the provider's CA. The provider of the second has an expired
	// certificate.
	trusted := map[string]any{"VerifySSL": bundle}
	known := w.addProvider(t, section, "known", idptest.ServerOptions{TLS: wrong}, trusted)
	expired := w.addProvider(t, section, "expired", idptest.ServerOptions{TLS: old}, trusted)
	node := w.startSidecar(t, "node", section)
	for _, p := range []*scriptedProvider{untrusted, expired} {
		a, err := queryStudies(t.Context(), node, p.server)
		must(t, err)
		if a.status != http.StatusBadGateway || a.parseError().Code != "NET-003" {
			t.Errorf("%s: %v", p.server, a)
		}
		if n := p.Counts().Total; n != 0 {
			t.Errorf("%s: the client secret was sent %d times", p.server, n)
		}
	}
	must(t, checkQuery(t.Context(), node, known.server))
}

// This test covers row 26 of the fault tables. The client secret must go only to the configured
// address.
func TestProvider_ARedirectIsNotFollowed(t *testing.T) {
	t.Parallel()
	w := newWorld(t, worldOptions{})
	elsewhere := idptest.New(idptest.Options{Clients: []idptest.Client{w.client}})
	w.idp.Always(idptest.Response{Kind: idptest.Redirect, Location: startServer(t, elsewhere, idptest.ServerOptions{}).URL + "/token"})
	node := w.startSidecar(t, "node", w.oauthSection("memory"))
	must(t, checkQueryFails(t.Context(), node, http.StatusBadGateway, "TOK-005"))
	w.assertTokenRequests(t, 1)
	if n := elsewhere.Counts().Total; n != 0 {
		t.Errorf("the client secret was sent to another address %d times", n)
	}
}
