package node

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"time"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/util/safefile"
	"orthanc-oauth/tokens/provider"
	"orthanc-oauth/tokens/provider/aws"
	"orthanc-oauth/tokens/provider/azure"
	"orthanc-oauth/tokens/provider/google"
)

// account returns who asks for an account's tokens, and says in client whose they are;
// nil where a client asks.
func (c *clients) account(conf config.Server, client *provider.Config) (asks provider.Fetcher, err error) {
	principal := ""
	switch conf.Provider {
	case config.ManagedIdentities:
		id := conf.Account.ManagedIdentity
		principal = cmp.Or(id.ClientID, id.ObjectID, id.ResourceID)
		asks, err = azure.New(azure.Config{
			Resource: conf.Scope, ClientID: id.ClientID, ObjectID: id.ObjectID, ResourceID: id.ResourceID,
			ReadFile: (&safefile.Reader{Patience: patience}).Read, Transport: client.Transport,
		})
	case config.GoogleAccounts:
		asks, principal, err = c.google(conf, client)
	case config.AWSSessions:
		asks, principal, err = c.sessions(conf.Account.AWS, client)
	default:
		return nil, nil //nolint:nilnil // nobody but the client
	}
	if err != nil {
		return nil, err
	}
	client.TokenEndpoint, client.ClientID = conf.Provider, principal
	return asks, nil
}

// headers are sent to the archive beside the token.
func (s *server) headers() map[string]string {
	configured := s.conf.Headers.Values()
	by, ok := s.account.(*google.Provider)
	if !ok || by.QuotaProject() == "" {
		return configured
	}
	all := map[string]string{"X-Goog-User-Project": by.QuotaProject()}
	for name, value := range configured {
		all[http.CanonicalHeaderKey(name)] = value
	}
	return all
}

// maxCredentials is far more than any file of Google's has.
const maxCredentials = 64 << 10

func (c *clients) google(conf config.Server, client *provider.Config) (provider.Fetcher, string, error) {
	cfg := google.Config{
		Scope: conf.Scope, Account: conf.Account.Email, MetadataHost: os.Getenv("GCE_METADATA_HOST"),
		ReadFile: c.read, Transport: client.Transport,
	}
	if conf.Account.File != "" {
		content, err := c.read(conf.Account.File, maxCredentials)
		if err != nil {
			return nil, "", err
		}
		cfg.Credentials = provider.NewSecret(string(content))
	}
	if conf.Account.User.IsSet() {
		user, err := conf.Account.User.Load()
		if err != nil {
			return nil, "", err
		}
		cfg.Credentials = user
	}
	asks, err := google.New(cfg)
	if err != nil {
		return nil, "", err
	}
	return asks, asks.Principal(), nil
}

func (c *clients) sessions(from config.AWS, client *provider.Config) (provider.Fetcher, string, error) {
	session, err := loadIfSet(from.SessionToken)
	if err != nil {
		return nil, "", err
	}
	asks, err := aws.NewSource(aws.Config{
		AccessKeyID: from.AccessKeyID, SecretAccessKey: client.ClientSecret, SessionToken: session, Profile: from.Profile,
		WebIdentityTokenFile: from.WebIdentityTokenFile, Platform: from.UseInstanceProfile, RoleARN: from.RoleARN,
		Region: from.Region, ReadFile: c.read, Transport: client.Transport,
	})
	if err != nil {
		return nil, "", err
	}
	// The keys of a profile are whoever's this machine says: nobody else's of that name, and
	// not those of another profile.
	return asks, cmp.Or(asks.Principal(), from.Profile), nil
}

// regionOf returns the region of a server at AWS.
func regionOf(conf config.Server) (string, error) {
	base, err := url.Parse(conf.URL)
	if err != nil {
		return "", errURL
	}
	return aws.CheckURL(base, conf.Account.AWS.Region)
}

// halfDay is for how long after its issue HealthImaging takes a token, whatever that says.
const halfDay = 12 * time.Hour

type limited struct{ provider.Fetcher }

// Fetch implements provider.Fetcher.
func (l limited) Fetch(ctx context.Context) (provider.Response, error) {
	granted, err := l.Fetcher.Fetch(ctx)
	granted.Lifetime = min(granted.Lifetime, halfDay)
	return granted, err
}

// shortLived returns who asks for HealthImaging's tokens: the client where asks is nil.
func shortLived(asks provider.Fetcher, client provider.Config) (provider.Fetcher, error) {
	var err error
	if asks == nil {
		asks, err = provider.NewClientCredentials(client)
	}
	return limited{asks}, err
}

// CheckAccounts returns what is wrong with accounts of the clouds in a configuration
// that has been read. It sends nothing.
func CheckAccounts(conf *config.Config) (problems config.Errors) {
	type way struct{ server, by string }
	ways := map[[2]string]way{} // by provider and principal
	for _, s := range conf.Servers {
		if !s.IsAccount() {
			continue
		}
		secret, err := loadIfSet(s.ClientSecret)
		if err != nil {
			continue // config has said so
		}
		client := provider.Config{ClientSecret: secret}
		_, err = new(clients).account(s, &client)
		if err == nil && s.Provider == config.AWSSessions {
			_, err = regionOf(s)
		}
		whose := [2]string{client.TokenEndpoint, client.ClientID}
		if other, known := ways[whose]; err == nil && known && client.ClientID != "" && other.by != s.Account.By() {
			err = fmt.Errorf("has the account %q by %s, and server %q has it by %s; they share one token, so use one way for both",
				client.ClientID, s.Account.By(), other.server, other.by)
		}
		if err != nil {
			problems = append(problems, &config.Error{Code: config.InvalidValue, Warning: config.Warning{Path: "Servers", Server: s.Name, Message: err.Error()}})
			continue
		}
		ways[whose] = way{s.Name, s.Account.By()}
	}
	return problems
}
