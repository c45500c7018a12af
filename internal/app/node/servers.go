package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/proxy"
	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
	"orthanc-oauth/tokens/provider/aws"
)

// server is one DICOMweb server of the configuration.
type server struct {
	node   *Node
	conf   config.Server
	base   *url.URL
	source *tokens.Source
	rootID rootID       // of the secret in use
	client registration // that its tokens are granted to
	files  []*watched   // that it depends on

	discovery *provider.Discovery // nil where the token endpoint is configured
	forget    context.CancelFunc  // ends its looks

	mu        sync.Mutex
	sharing   sharing           // replaced with the secret
	account   provider.Fetcher  // that asks for tokens; nil where a client does
	transport http.RoundTripper // replaced when its CA file changes
	noCA      error             // why Orthanc's CA file cannot be used, which this server needs
}

// build makes the servers of a configuration, but for those in keep, which go on as they
// are. Nothing is in use yet: see install.
func (n *Node) build(conf *config.Config, keep map[string]*server) (servers []*server, err error) {
	if problems := CheckAccounts(conf); len(problems) > 0 {
		return nil, problems
	}
	var unread []error // all secrets at once
	for _, conf := range conf.Servers {
		if keep[conf.Name] == nil {
			_, err := n.clients.sharing(conf)
			unread = append(unread, err)
		}
	}
	if err := errors.Join(unread...); err != nil {
		return nil, err
	}
	for _, conf := range conf.Servers {
		s := keep[conf.Name]
		if s == nil {
			if s, err = n.newServer(conf); err != nil {
				return nil, fmt.Errorf("server %q: %w", conf.Name, err)
			}
		}
		servers = append(servers, s)
	}
	return servers, nil
}

// install makes these the servers that the node has, and lets go of those that it had.
// The data path is told by setUpstreams.
func (n *Node) install(conf *config.Config, servers []*server) error {
	was := n.now().servers
	sources := make([]*tokens.Source, len(servers))
	n.secrets.ofServers = nil
	for i, s := range servers {
		sources[i] = s.source
		n.secrets.ofServers = append(n.secrets.ofServers, s.files...)
		s.discover()
	}
	err := n.tokens.Replace(sources)
	n.state.Store(&state{conf: conf, servers: servers})
	for _, s := range was {
		if s.forget != nil && !slices.Contains(servers, s) {
			s.forget()
		}
	}
	return err
}

var errURL = errors.New("url cannot be parsed") // config has checked it

func (n *Node) newServer(conf config.Server) (s *server, err error) {
	s = &server{node: n, conf: conf}
	if s.base, err = url.Parse(conf.URL); err != nil {
		return nil, errURL
	}
	if s.noCA = s.checkCA(); s.noCA != nil {
		n.cfg.Log.Error("server cannot be used until its CA file can be read", "server", conf.Name, "error", s.noCA)
	}
	if s.transport, err = s.newTransport(); err != nil {
		return nil, err
	}
	with, err := s.credential()
	if err != nil {
		return nil, err
	}
	s.files = []*watched{
		n.secrets.newWatched("credentials of "+conf.Name, s.renewSource, append(s.credentialFiles(), n.now().conf.EncryptionKey.Path())),
		n.secrets.newWatched("CA and certificate files of "+conf.Name, s.renewTransport, append(conf.Certificate.Files(), s.caFile(conf.VerifySSL))),
	}
	s.source, err = n.tokens.NewSource(with)
	return s, err
}

// discover begins to look where the provider of a server has its token endpoint.
func (s *server) discover() {
	if s.discovery == nil || s.forget != nil {
		return
	}
	var looks context.Context
	looks, s.forget = context.WithCancel(s.node.life.Context())
	s.node.life.Go("discovery", func(context.Context) { s.discovery.Run(looks) })
}

// credentialFiles returns the files that credential reads.
func (s *server) credentialFiles() []string {
	conf := s.conf
	return slices.Concat(conf.Certificate.Files(), conf.Proof.Files(), []string{
		conf.Account.File, conf.Account.AWS.SessionToken.Path(), conf.ClientSecret.Path(), s.caFile(conf.TokenVerifySSL),
	})
}

// credential reads what a server's tokens are asked for with.
func (s *server) credential() (with tokens.Server, err error) {
	conf, clients := s.conf, &s.node.clients
	sharing, err := clients.sharing(conf)
	if err != nil {
		return with, err
	}
	with = tokens.Server{
		Name: conf.Name, URL: conf.URL, RefreshBuffer: conf.RefreshBuffer, Budget: budgetOf(conf.Budget),
	}
	var secret config.Secret
	if conf.ClientSecret.IsSet() {
		secret = sharing.secret
	}
	if with.Client, err = s.clientOf(secret); err != nil {
		return with, err
	}
	if with.Account, err = clients.account(conf, &with.Client); err == nil && conf.Discovery != config.NoDiscovery {
		with.Account, err = s.discovered(with.Client, secret)
	}
	if err == nil && conf.IsHealthImaging() && !conf.IsAccount() {
		with.Account, err = shortLived(with.Account, with.Client)
	}
	if key := s.node.now().conf.EncryptionKey; err == nil && key.IsSet() {
		with.EncryptionKey, err = key.LoadKey()
	}
	if err != nil {
		return with, err
	}
	s.client = registration{with.Client.TokenEndpoint, with.Client.ClientID}
	s.rootID, with.Root = clients.root(conf, sharing)
	with.Resilience = clients.resilience(conf.Resilience, s.client)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sharing, s.account = sharing, with.Account
	return with, nil
}

// setIn reads the credential, and takes it into use.
func (s *server) setIn(m *tokens.Manager) (*tokens.Source, error) {
	with, err := s.credential()
	if err != nil {
		return nil, err
	}
	return m.SetServer(with)
}

// discovered returns who asks for tokens where the provider says its endpoint is.
func (s *server) discovered(client provider.Config, secret config.Secret) (_ provider.Fetcher, err error) {
	if s.discovery == nil {
		where := provider.DiscoveryConfig{Issuer: s.conf.TokenEndpoint, Transport: client.Transport, Log: s.node.cfg.Log}
		if s.conf.Discovery != config.ByIssuer {
			where.Issuer, where.FHIRBase = "", s.conf.TokenEndpoint
		}
		if s.discovery, err = provider.NewDiscovery(where); err != nil {
			return nil, err
		}
	} else {
		s.discovery.SetTransport(client.Transport)
	}
	conf := s.conf
	return s.discovery.Fetcher(func(m provider.Metadata) (_ provider.Fetcher, err error) {
		there := client
		there.TokenEndpoint = m.TokenEndpoint
		if there.AuthStyle, err = m.Style(client.AuthStyle); err != nil {
			return nil, err
		}
		if there.Assertion != nil {
			conf.TokenEndpoint = cmp.Or(m.Issuer, conf.TokenEndpoint) // as the provider writes it
			if there.Assertion, there.FallbackAssertion, err = conf.Asserters(secret, s.node.clients.read, m.Algorithms...); err != nil {
				return nil, err
			}
		}
		return provider.NewClientCredentials(there)
	}), nil
}

// clientOf says what the provider of a server knows us as, and how it is reached.
func (s *server) clientOf(secret config.Secret) (client provider.Config, err error) {
	conf := s.conf
	transport, err := s.tokenTransport()
	if err != nil {
		return client, err
	}
	transport.OnProxyConnectResponse = nil // package provider has its own
	by, fallback, err := conf.Asserters(secret, s.node.clients.read)
	return provider.Config{
		TokenEndpoint:   conf.TokenEndpoint,
		ClientID:        conf.ClientID,
		ClientSecret:    secret,
		Scope:           conf.Scope,
		Audience:        conf.Audience,
		Resource:        conf.Resource,
		EndpointParams:  conf.EndpointParams.Values(),
		AuthStyle:       provider.AuthStyle(conf.AuthStyle),
		Assertion:       by,
		AssumedLifetime: s.node.now().conf.AssumedLifetime,
		Transport:       transport,

		FallbackAssertion: fallback,
	}, err
}

func budgetOf(b config.Budget) tokens.Budget {
	return tokens.Budget{PerDay: b.PerDay, PerMonth: b.PerMonth, WarnAt: b.WarnPercent, Stretch: b.AtLimit == config.StopEarlyRefresh}
}

// orthanc returns what Orthanc is told about HTTPS, which holds for its servers as well.
func (s *server) orthanc() *config.Orthanc { return &s.node.now().conf.Orthanc }

// tokenTransport makes the way to the provider.
func (s *server) tokenTransport() (*http.Transport, error) {
	tc, err := s.transportConfig(s.conf.TokenVerifySSL)
	if err != nil {
		return nil, err
	}
	// Orthanc's HttpsVerifyPeers is about DICOMweb; a client secret is sent
	// unverified only where this server's own keys say so. LegacyTLS is about
	// DICOMweb, too.
	tc.SkipVerify, tc.Legacy = s.conf.TokenVerifySSL.Skip, false
	tc.HeaderTimeout = provider.DefaultTimeout
	return proxy.NewPlainTransport(tc)
}

// newTransport makes the way to the DICOMweb server.
func (s *server) newTransport() (http.RoundTripper, error) {
	tc, err := s.transportConfig(s.conf.VerifySSL)
	if err != nil {
		return nil, err
	}
	transport, err := proxy.NewTransport(tc)
	if err != nil {
		return nil, err
	}
	way := netutil.FallbackTransport{Transport: transport}
	if s.conf.Provider != config.AWSSessions {
		return way, nil
	}
	region, err := regionOf(s.conf)
	if err != nil {
		return nil, err
	}
	return aws.NewTransport(aws.TransportConfig{Region: region, Base: way, Log: s.node.cfg.Log})
}

// transportConfig says how to reach a server, or its provider: its own keys first,
// then what Orthanc is told about HTTPS.
func (s *server) transportConfig(verify config.VerifySSL) (proxy.TransportConfig, error) {
	conf := s.conf
	password, err := conf.Certificate.LoadPassword()
	if err != nil {
		return proxy.TransportConfig{}, err
	}
	inOrthanc := s.orthanc().DicomWebRoot != "" // the rest of orthanc.json was there to be read
	tc := proxy.TransportConfig{
		SkipVerify:  verify.Skip || inOrthanc && !s.orthanc().HTTPSVerifyPeers && verify.CAFile == "",
		CAFile:      s.caFile(verify),
		SystemCAs:   s.node.secrets.system.pool.Load(),
		CertFile:    conf.Certificate.CertFile,
		KeyFile:     conf.Certificate.KeyFile,
		KeyPassword: password,
		Files:       s.node.files,
		Legacy:      conf.LegacyTLS,
		Proxy:       s.orthanc().HTTPProxy.Reveal(),

		ProxyHistory: s.node.clients.proxyHistory,
		Log:          s.node.cfg.Log,
	}
	if s.needsCA(verify) {
		tc.Unverifiable = s.missingCA()
	}
	return tc, nil
}

// needsCA reports whether a leg is verified by Orthanc's own CA file.
func (s *server) needsCA(verify config.VerifySSL) bool {
	return s.orthanc().HTTPSCACertificates != "" && verify.CAFile == "" && !verify.Skip
}

// checkCA returns why the CA file that a server takes from Orthanc cannot be used.
// Orthanc starts without it, and so does the plugin: servers with files of their own
// for both legs work.
func (s *server) checkCA() error {
	if !s.needsCA(s.conf.VerifySSL) && !s.needsCA(s.conf.TokenVerifySSL) {
		return nil
	}
	if _, err := proxy.ReadCA(s.node.files, s.orthanc().HTTPSCACertificates); err != nil {
		return fmt.Errorf("HttpsCACertificates: %w", err)
	}
	return nil
}

func (s *server) missingCA() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.noCA
}

// renewCA looks at Orthanc's CA file again. One that is gone, or damaged, is an
// error unless it has been so since the start: what was read of it stays in use.
func (s *server) renewCA() error {
	err := s.checkCA()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && s.noCA == nil {
		return err
	}
	s.noCA = err
	return nil
}

func (s *server) caFile(verify config.VerifySSL) string {
	return cmp.Or(verify.CAFile, s.orthanc().HTTPSCACertificates)
}

// renewSource takes a rotated client secret into use. It makes a new key, so
// this node shares tokens with those that have the new secret too.
func (s *server) renewSource() error {
	if err := s.renewCA(); err != nil {
		return err
	}
	if _, err := s.setIn(s.node.tokens); err != nil {
		return err
	}
	s.node.clients.keep(s.node.now().servers)
	return nil
}

func (s *server) renewTransport() error {
	if err := s.renewCA(); err != nil {
		return err
	}
	transport, err := s.newTransport()
	if err != nil {
		return err
	}
	s.mu.Lock()
	s.transport = transport
	s.mu.Unlock()
	return s.node.setUpstreams()
}

// setUpstreams tells the data path of the servers as they are now.
func (n *Node) setUpstreams() error {
	now := n.now()
	out := make([]proxy.Upstream, len(now.servers))
	for i, s := range now.servers {
		s.mu.Lock()
		out[i] = proxy.Upstream{Name: s.conf.Name, URL: s.base, Source: s.source, Transport: s.transport, Headers: s.headers(), SendRequestID: s.conf.SendRequestID, Silence: s.conf.Silence}
		s.mu.Unlock()
		if s.conf.IsHealthImaging() {
			out[i].LimitOf = aws.LimitOf
		}
		if now.conf.Sidecar.Listen == "" { // its callers have limits of their own
			out[i].Timeout = s.conf.Timeout
		}
	}
	return n.proxy.SetUpstreams(out)
}
