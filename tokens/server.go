package tokens

import (
	"cmp"
	"crypto/rand"
	"log/slog"
	"sync"
	"time"

	"orthanc-oauth/tokens/provider"
)

// Server is a server and the client that its tokens are granted to. What is asked of
// the provider and the name that the token has throughout a fleet both follow from
// Client, so that they cannot differ.
//
// The client's secret seals what is shared. Where it has none, as with an Account or an
// Assertion, EncryptionKey takes its place; without that either, the token stays in this
// process.
type Server struct {
	Name          string // for labels, logs and Manager.Client
	URL           string // see SourceConfig
	Client        provider.Config
	Account       provider.Fetcher          // asks in place of Client, which then only names whose tokens they are
	Resilience    provider.ResilienceConfig // the zero value is the default; Server and Log are filled in
	RefreshBuffer time.Duration             // DefaultRefreshBuffer when 0
	Budget        Budget
	EncryptionKey []byte // mixed into the seal; may be empty, and is the same on all nodes

	// Root returns that of the client's secret, for whoever has many servers of one client:
	// see the function Root, which derives it where this is nil. It is called when the
	// token is first asked for, or soon after the start, and once.
	Root func() []byte
}

// grantName is the grant of package provider that enters the key (RFC 6749, section
// 4.4).
const grantName = "client_credentials"

// credentialWithoutRoot returns what names the server's token, but for its root.
func (s Server) credentialWithoutRoot() Credential {
	c := s.Client
	return Credential{
		TokenEndpoint: c.TokenEndpoint, ClientID: c.ClientID, Scope: c.Scope, Audience: c.Audience, Resource: c.Resource,
		Grant: grantName, AuthStyle: string(cmp.Or(c.AuthStyle, provider.AuthAuto)), Params: c.EndpointParams,
		EncryptionKey: s.EncryptionKey,
	}
}

// processLocalRoot is the root of clients without a secret: anybody could derive one from nothing,
// and open what it seals.
var processLocalRoot = sync.OnceValue(func() []byte {
	root := make([]byte, keySize)
	rand.Read(root) // never fails
	return root
})

func (s Server) deriveRoot() []byte {
	if s.Root != nil {
		return s.Root()
	}
	if s.Client.ClientSecret.IsZero() && len(s.EncryptionKey) == 0 {
		return processLocalRoot()
	}
	return Root([]byte(s.Client.ClientSecret.Reveal()), s.Client.TokenEndpoint, s.Client.ClientID)
}

func (s Server) sourceConfig(log *slog.Logger) (cfg SourceConfig, err error) {
	fetcher := s.Account
	if fetcher == nil {
		if fetcher, err = provider.NewClientCredentials(s.Client); err != nil {
			return cfg, err
		}
	}
	s.Resilience.Server, s.Resilience.Log = s.Name, log
	resilient, err := provider.NewResilient(fetcher, s.Resilience)
	if err != nil {
		return cfg, err
	}
	cfg = SourceConfig{
		Name: s.Name, URL: s.URL, Provider: resilient, Credential: s.credentialWithoutRoot(),
		RefreshBuffer: s.RefreshBuffer, Budget: s.Budget,
	}
	if repeater, ok := fetcher.(provider.Repeater); ok {
		cfg.Repeats = repeater.Repeats()
	}
	return cfg, nil
}
