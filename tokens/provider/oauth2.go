package provider

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"
)

// authStylesOfOAuth2 maps the authentication styles of x/oauth2 to those of this package.
var authStylesOfOAuth2 = map[oauth2.AuthStyle]AuthStyle{
	oauth2.AuthStyleAutoDetect: AuthAuto,
	oauth2.AuthStyleInHeader:   AuthBasic,
	oauth2.AuthStyleInParams:   AuthPost,
}

// FromOAuth2 converts a client of golang.org/x/oauth2 into a Config that sends the same parameters.
// As the Client of a tokens.Server, it shares its token through any backend. Later changes to client
// do not affect the result.
//
// FromOAuth2 fails if EndpointParams selects another grant than client_credentials. Unlike x/oauth2,
// this package:
//   - requires a client ID, a response in JSON, and https except on loopback or with [Config.AllowInsecure];
//   - does not try the second authentication style after status 422 or 500, or after invalid_grant, so
//     set AuthStyle for a provider that rejects the first style in that way;
//   - follows no redirect of the token endpoint;
//   - fails if the token type is not a spelling of Bearer;
//   - takes no HTTP client from a context, so set [Config.Transport] for a proxy or a private CA.
func FromOAuth2(client *clientcredentials.Config) (Config, error) {
	if err := checkOAuth2Client(client); err != nil {
		return Config{}, fmt.Errorf("cannot convert the clientcredentials.Config: %w", err)
	}
	cfg := Config{
		TokenEndpoint:    client.TokenURL,
		ClientID:         client.ClientID,
		ClientSecret:     NewSecret(client.ClientSecret),
		Scope:            strings.Join(client.Scopes, " "),
		AuthStyle:        authStylesOfOAuth2[client.AuthStyle],
		EndpointParams:   url.Values{},
		omitsEmptySecret: true,
	}
	// A parameter that has a field moves there, so that the cache key equals that of a Config that
	// was written by hand.
	fields := map[string]*string{"scope": &cfg.Scope, "audience": &cfg.Audience, "resource": &cfg.Resource}
	for name, values := range client.EndpointParams {
		hasOneValue := len(values) == 1 && values[0] != ""
		if field := fields[name]; field != nil && hasOneValue {
			*field = values[0]
		} else if name != "grant_type" {
			cfg.EndpointParams[name] = slices.Clone(values)
		}
	}
	return cfg, nil
}

// checkOAuth2Client returns an error if no Config can send the token request of client.
func checkOAuth2Client(client *clientcredentials.Config) error {
	if client == nil {
		return errors.New("it is nil")
	}
	grant, hasGrant := client.EndpointParams["grant_type"]
	switch {
	case hasGrant && !slices.Equal(grant, []string{"client_credentials"}):
		return errors.New("only the grant client_credentials is supported; remove grant_type from EndpointParams, or request the token with a Fetcher of your own")
	case len(client.Scopes) > 0 && client.EndpointParams.Has("scope"):
		return errors.New("both Scopes and EndpointParams set the scope; remove one of them")
	case authStylesOfOAuth2[client.AuthStyle] == "":
		return fmt.Errorf("unknown AuthStyle %d; use one of the constants of package oauth2", client.AuthStyle)
	}
	return nil
}
