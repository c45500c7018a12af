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

// serverState is one DICOMweb server of the configuration.
type serverState struct {
	node    *Node
	conf    config.Server
	base    *url.URL
	source  *tokens.Source
	rootID  rootID             // of the secret in use
	client  clientRegistration // that its tokens are granted to
	watches []*fileWatch       // that it depends on

	discovery     *provider.Discovery // nil where the token endpoint is configured
	stopDiscovery context.CancelFunc  // ends its looks

	mu        sync.Mutex
	sharing   sharingPolicy     // replaced with the secret
	account   provider.Fetcher  // that asks for tokens; nil where a client does
	transport http.RoundTripper // replaced when its CA file changes
	caErr     error             // why Orthanc's CA file cannot be used, which this server needs
}

// buildServers makes the servers of a configuration, but for those in keep, which go on as they
// are. Nothing is in use yet: see install.
func (n *Node) buildServers(conf *config.Config, unchanged map[string]*serverState) (servers []*serverState, err error) {
	if problems := CheckAccounts(conf); len(problems) > 0 {
		return nil, problems
	}
	var loadErrs []error // all secrets at once
	for _, conf := range conf.Servers {
		if unchanged[conf.Name] == nil {
			_, err := n.clients.sharingPolicyFor(conf)
			loadErrs = append(loadErrs, err)
		}
	}
	if err := errors.Join(loadErrs...); err != nil {
		return nil, err
	}
	for _, conf := range conf.Servers {
		s := unchanged[conf.Name]
		if s == nil {
			if s, err = n.newServer(conf); err != nil {
				return nil, fmt.Errorf("server %q: %w", conf.Name, err)
			}
		}
		servers = append(servers, s)
	}
	return servers, nil
}

// installServers makes these the servers that the node has, and lets go of those that it had.
// The data path is told by setUpstreams.
func (n *Node) installServers(conf *config.Config, servers []*serverState) error {
	previous := n.currentState().servers
	sources := make([]*tokens.Source, len(servers))
	n.watcher.serverWatches = nil
	for i, s := range servers {
		sources[i] = s.source
		n.watcher.serverWatches = append(n.watcher.serverWatches, s.watches...)
		s.startDiscovery()
	}
	err := n.tokens.Replace(sources)
	n.state.Store(&configState{conf: conf, servers: servers})
	for _, s := range previous {
		if s.stopDiscovery != nil && !slices.Contains(servers, s) {
			s.stopDiscovery()
		}
	}
	return err
}

var errURL = errors.New("url cannot be parsed") // config has checked it

func (n *Node) newServer(conf config.Server) (s *serverState, err error) {
	s = &serverState{node: n, conf: conf}
	if s.base, err = url.Parse(conf.URL); err != nil {
		return nil, errURL
	}
	if s.caErr = s.checkOrthancCA(); s.caErr != nil {
		n.cfg.Log.Error("server cannot be used until its CA file can be read", "server", conf.Name, "error", s.caErr)
	}
	if s.transport, err = s.newArchiveTransport(); err != nil {
		return nil, err
	}
	tokenConfig, err := s.loadTokenConfig()
	if err != nil {
		return nil, err
	}
	s.watches = []*fileWatch{
		n.watcher.newWatch("credentials of "+conf.Name, s.reloadCredentials, append(s.credentialFiles(), n.currentState().conf.EncryptionKey.Path())),
		n.watcher.newWatch("CA and certificate files of "+conf.Name, s.reloadTransport, append(conf.Certificate.Files(), s.caFile(conf.VerifySSL))),
	}
	s.source, err = n.tokens.NewSource(tokenConfig)
	return s, err
}

// startDiscovery begins to look where the provider of a server has its token endpoint.
func (s *serverState) startDiscovery() {
	if s.discovery == nil || s.stopDiscovery != nil {
		return
	}
	var discoveryCtx context.Context
	discoveryCtx, s.stopDiscovery = context.WithCancel(s.node.tasks.Context())
	s.node.tasks.Go("discovery", func(context.Context) { s.discovery.Run(discoveryCtx) })
}

// credentialFiles returns the files that credential reads.
func (s *serverState) credentialFiles() []string {
	conf := s.conf
	return slices.Concat(conf.Certificate.Files(), conf.Proof.Files(), []string{
		conf.Account.File, conf.Account.AWS.SessionToken.Path(), conf.ClientSecret.Path(), s.caFile(conf.TokenVerifySSL),
	})
}

// loadTokenConfig reads what a server's tokens are asked for with.
func (s *serverState) loadTokenConfig() (tokenConfig tokens.Server, err error) {
	conf, clients := s.conf, &s.node.clients
	policy, err := clients.sharingPolicyFor(conf)
	if err != nil {
		return tokenConfig, err
	}
	tokenConfig = tokens.Server{
		Name: conf.Name, URL: conf.URL, RefreshBuffer: conf.RefreshBuffer, Budget: tokenBudget(conf.Budget),
	}
	var secret config.Secret
	if conf.ClientSecret.IsSet() {
		secret = policy.secret
	}
	if tokenConfig.Client, err = s.providerConfig(secret); err != nil {
		return tokenConfig, err
	}
	if tokenConfig.Account, err = clients.newAccountFetcher(conf, &tokenConfig.Client); err == nil && conf.Discovery != config.NoDiscovery {
		tokenConfig.Account, err = s.newDiscoveryFetcher(tokenConfig.Client, secret)
	}
	if err == nil && conf.IsHealthImaging() && !conf.IsAccount() {
		tokenConfig.Account, err = newHealthImagingFetcher(tokenConfig.Account, tokenConfig.Client)
	}
	if key := s.node.currentState().conf.EncryptionKey; err == nil && key.IsSet() {
		tokenConfig.EncryptionKey, err = key.LoadKey()
	}
	if err != nil {
		return tokenConfig, err
	}
	s.client = clientRegistration{tokenConfig.Client.TokenEndpoint, tokenConfig.Client.ClientID}
	s.rootID, tokenConfig.Root = clients.rootKeyFunc(conf, policy)
	tokenConfig.Resilience = clients.resilienceConfig(conf.Resilience, s.client)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sharing, s.account = policy, tokenConfig.Account
	return tokenConfig, nil
}

// applyCredentials reads the credential, and takes it into use.
func (s *serverState) applyCredentials(m *tokens.Manager) (*tokens.Source, error) {
	tokenConfig, err := s.loadTokenConfig()
	if err != nil {
		return nil, err
	}
	return m.SetServer(tokenConfig)
}

// newDiscoveryFetcher returns who asks for tokens where the provider says its endpoint is.
func (s *serverState) newDiscoveryFetcher(client provider.Config, secret config.Secret) (_ provider.Fetcher, err error) {
	if s.discovery == nil {
		discoveryConfig := provider.DiscoveryConfig{Issuer: s.conf.TokenEndpoint, Transport: client.Transport, Log: s.node.cfg.Log}
		if s.conf.Discovery != config.ByIssuer {
			discoveryConfig.Issuer, discoveryConfig.FHIRBase = "", s.conf.TokenEndpoint
		}
		if s.discovery, err = provider.NewDiscovery(discoveryConfig); err != nil {
			return nil, err
		}
	} else {
		s.discovery.SetTransport(client.Transport)
	}
	conf := s.conf
	return s.discovery.Fetcher(func(m provider.Metadata) (_ provider.Fetcher, err error) {
		resolved := client
		resolved.TokenEndpoint = m.TokenEndpoint
		if resolved.AuthStyle, err = m.Style(client.AuthStyle); err != nil {
			return nil, err
		}
		if resolved.Assertion != nil {
			conf.TokenEndpoint = cmp.Or(m.Issuer, conf.TokenEndpoint) // as the provider writes it
			if resolved.Assertion, resolved.FallbackAssertion, err = conf.Asserters(secret, s.node.clients.readFile, m.Algorithms...); err != nil {
				return nil, err
			}
		}
		return provider.NewClientCredentials(resolved)
	}), nil
}

// providerConfig says what the provider of a server knows us as, and how it is reached.
func (s *serverState) providerConfig(secret config.Secret) (client provider.Config, err error) {
	conf := s.conf
	transport, err := s.newProviderTransport()
	if err != nil {
		return client, err
	}
	transport.OnProxyConnectResponse = nil // package provider has its own
	asserter, fallback, err := conf.Asserters(secret, s.node.clients.readFile)
	return provider.Config{
		TokenEndpoint:   conf.TokenEndpoint,
		ClientID:        conf.ClientID,
		ClientSecret:    secret,
		Scope:           conf.Scope,
		Audience:        conf.Audience,
		Resource:        conf.Resource,
		EndpointParams:  conf.EndpointParams.Values(),
		AuthStyle:       provider.AuthStyle(conf.AuthStyle),
		Assertion:       asserter,
		AssumedLifetime: s.node.currentState().conf.AssumedLifetime,
		Transport:       transport,

		FallbackAssertion: fallback,
	}, err
}

func tokenBudget(b config.Budget) tokens.Budget {
	return tokens.Budget{PerDay: b.PerDay, PerMonth: b.PerMonth, WarnAt: b.WarnPercent, Stretch: b.AtLimit == config.StopEarlyRefresh}
}

// orthancSettings returns what Orthanc is told about HTTPS, which holds for its servers as well.
func (s *serverState) orthancSettings() *config.Orthanc { return &s.node.currentState().conf.Orthanc }

// newProviderTransport makes the way to the provider.
func (s *serverState) newProviderTransport() (*http.Transport, error) {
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

// newArchiveTransport makes the way to the DICOMweb server.
func (s *serverState) newArchiveTransport() (http.RoundTripper, error) {
	tc, err := s.transportConfig(s.conf.VerifySSL)
	if err != nil {
		return nil, err
	}
	transport, err := proxy.NewTransport(tc)
	if err != nil {
		return nil, err
	}
	base := netutil.FallbackTransport{Transport: transport}
	if s.conf.Provider != config.AWSSessions {
		return base, nil
	}
	region, err := awsRegion(s.conf)
	if err != nil {
		return nil, err
	}
	return aws.NewTransport(aws.TransportConfig{Region: region, Base: base, Log: s.node.cfg.Log})
}

// transportConfig says how to reach a server, or its provider: its own keys first,
// then what Orthanc is told about HTTPS.
func (s *serverState) transportConfig(verify config.VerifySSL) (proxy.TransportConfig, error) {
	conf := s.conf
	password, err := conf.Certificate.LoadPassword()
	if err != nil {
		return proxy.TransportConfig{}, err
	}
	inOrthanc := s.orthancSettings().DicomWebRoot != "" // the rest of orthanc.json was there to be read
	tc := proxy.TransportConfig{
		SkipVerify:  verify.Skip || inOrthanc && !s.orthancSettings().HTTPSVerifyPeers && verify.CAFile == "",
		CAFile:      s.caFile(verify),
		SystemCAs:   s.node.watcher.systemRoots.pool.Load(),
		CertFile:    conf.Certificate.CertFile,
		KeyFile:     conf.Certificate.KeyFile,
		KeyPassword: password,
		Files:       s.node.files,
		Legacy:      conf.LegacyTLS,
		Proxy:       s.orthancSettings().HTTPProxy.Reveal(),

		ProxyHistory: s.node.clients.proxyHistory,
		Log:          s.node.cfg.Log,
	}
	if s.usesOrthancCA(verify) {
		tc.Unverifiable = s.orthancCAError()
	}
	return tc, nil
}

// usesOrthancCA reports whether a leg is verified by Orthanc's own CA file.
func (s *serverState) usesOrthancCA(verify config.VerifySSL) bool {
	return s.orthancSettings().HTTPSCACertificates != "" && verify.CAFile == "" && !verify.Skip
}

// checkOrthancCA returns why the CA file that a server takes from Orthanc cannot be used.
// Orthanc starts without it, and so does the plugin: servers with files of their own
// for both legs work.
func (s *serverState) checkOrthancCA() error {
	if !s.usesOrthancCA(s.conf.VerifySSL) && !s.usesOrthancCA(s.conf.TokenVerifySSL) {
		return nil
	}
	if _, err := proxy.ReadCA(s.node.files, s.orthancSettings().HTTPSCACertificates); err != nil {
		return fmt.Errorf("HttpsCACertificates: %w", err)
	}
	return nil
}

func (s *serverState) orthancCAError() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.caErr
}

// recheckOrthancCA looks at Orthanc's CA file again. One that is gone, or damaged, is an
// error unless it has been so since the start: what was read of it stays in use.
func (s *serverState) recheckOrthancCA() error {
	err := s.checkOrthancCA()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && s.caErr == nil {
		return err
	}
	s.caErr = err
	return nil
}

func (s *serverState) caFile(verify config.VerifySSL) string {
	return cmp.Or(verify.CAFile, s.orthancSettings().HTTPSCACertificates)
}

// reloadCredentials takes a rotated client secret into use. It makes a new key, so
// this node shares tokens with those that have the new secret too.
func (s *serverState) reloadCredentials() error {
	if err := s.recheckOrthancCA(); err != nil {
		return err
	}
	if _, err := s.applyCredentials(s.node.tokens); err != nil {
		return err
	}
	s.node.clients.pruneUnused(s.node.currentState().servers)
	return nil
}

func (s *serverState) reloadTransport() error {
	if err := s.recheckOrthancCA(); err != nil {
		return err
	}
	transport, err := s.newArchiveTransport()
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
	state := n.currentState()
	out := make([]proxy.Upstream, len(state.servers))
	for i, s := range state.servers {
		s.mu.Lock()
		out[i] = proxy.Upstream{Name: s.conf.Name, URL: s.base, Source: s.source, Transport: s.transport, Headers: s.archiveHeaders(), SendRequestID: s.conf.SendRequestID, Silence: s.conf.Silence}
		s.mu.Unlock()
		if s.conf.IsHealthImaging() {
			out[i].LimitOf = aws.LimitOf
		}
		if state.conf.Sidecar.Listen == "" { // its callers have limits of their own
			out[i].Timeout = s.conf.Timeout
		}
	}
	return n.proxy.SetUpstreams(out)
}
