// Package provider requests OAuth2 access tokens from identity providers with the client
// credentials grant (RFC 6749, section 4.4).
//
//	client, err := provider.NewClientCredentials(provider.Config{
//		TokenEndpoint: "https://login.example.org/token",
//		ClientID:      "radiology",
//		ClientSecret:  provider.NewSecret(os.Getenv("CLIENT_SECRET")),
//		Scope:         "dicom",
//	})
//	if err != nil {
//		return err
//	}
//	token, err := client.Fetch(ctx)
//	if err != nil {
//		return err
//	}
//	req.Header.Set("Authorization", token.Scheme+" "+token.AccessToken.Reveal())
//
// Every call of Fetch contacts the provider. To cache, renew and share tokens, pass the [Config] to
// package tokens instead. [FromOAuth2] makes a Config from a client of golang.org/x/oauth2, and
// [FromTokenFunc] lets any other library request the tokens.
//
// The package has its own response parser, because real providers send lifetimes as strings, as
// fractions or not at all, errors as HTML, and endless bodies. No part of a token response
// reaches a log.
//
// Failures are [*Error] values. They have a [Code], a hint for the operator, and a [Reach] that
// says whether the failure concerns all nodes or only this one. They also carry the provider's own
// error message, which often says more than the code, after a [Scrubber] has removed the secrets
// that were sent.
//
// [Resilient] adds a few retries within the caller's deadline, a rate limit and an optional circuit
// breaker to any [Fetcher]. [Discovery] finds the token endpoint in an OpenID or SMART discovery
// document. [Endpoint] sends the other kinds of token request that the subpackages aws, azure and
// google need.
//
// Of this module, the package imports only leaf packages.
package provider
