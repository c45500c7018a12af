package behaviour

import (
	"net/http"

	"orthanc-oauth/internal/testkit/idptest"
)

// withKey is the part of a server's settings that replaces its secret by a private key.
const withKey = `"ClientSecretFile": null, "PrivateKeyFile": "{dir}/key.pem"`

// tokenScenarios are about what the identity provider receives, and how its responses are handled.
var tokenScenarios = []scenario{
	{
		name:   "one token request with all parameters serves several transfers",
		server: `"Scope": "dicom.read dicom.write", "Audience": "pacs", "Resource": "urn:pacs", "EndpointParams": {"site": "north"}`,
		steps: []step{
			query, query,
			adminCall("GET servers", "servers.0.name", "servers.0.provider", "servers.0.token_valid", "servers.0.source", "servers.0.shared", "servers.0.token_acquisitions"),
		},
		want: []string{"step 2: status 200", "provider form scope=dicom.read dicom.write", "tokens granted: 1."},
	},
	{
		name: "by default the secret moves to the form if the provider refuses Basic",
		setUp: func(e *testEnv) {
			e.useProvider(idptest.Options{}, idptest.Client{Secrets: []string{clientSecret}, Styles: []string{"post"}})
		},
		steps: []step{query},
		want:  []string{succeeds, "provider form client_secret=" + clientSecret},
	},
	{
		name:   "ClientSecretEnv and variables in the file are read",
		server: `"ClientSecretFile": null, "ClientSecretEnv": "PACS_SECRET", "ClientId": "${PACS_CLIENT}", "Scope": "${PACS_SCOPE:-dicom}", "AuthStyle": "post"`,
		env:    []string{"PACS_SECRET=" + clientSecret, "PACS_CLIENT=" + clientID},
		steps:  []step{query},
		want:   []string{succeeds, "provider form scope=dicom"},
		never:  []string{"provider header Authorization"},
	},
	{
		name:   "Issuer finds the token endpoint",
		server: `"TokenEndpoint": null, "Issuer": "http://{provider}"`,
		setUp:  providerPublishesDiscovery,
		steps:  []step{query},
		want:   []string{succeeds, "provider received GET /.well-known/openid-configuration"},
	},
	{
		name:   "a private key signs with RS256 by default",
		server: withKey,
		files:  keyFiles,
		setUp:  providerKnowsKey(0),
		steps:  []step{query},
		want:   []string{succeeds, "assertion header alg=RS256"},
		never:  []string{"assertion header kid"},
	},
	{
		name:   "a private key with a certificate signs with PS256",
		server: withKey + `, "AssertionCertificateFile": "{dir}/certificate.pem"`,
		files:  keyFiles,
		setUp:  providerKnowsKey(0),
		steps:  []step{query},
		want:   []string{succeeds, "assertion header alg=PS256"},
	},
	{
		name:   "client_secret_jwt signs with the secret",
		server: `"AuthStyle": "client_secret_jwt"`,
		steps:  []step{query},
		want:   []string{succeeds, "assertion header alg=HS256"},
		never:  []string{clientSecret},
	},
	{
		name:  "a token without expires_in is cached",
		setUp: providerResponds(idptest.Response{NoExpiresIn: true, NoTokenType: true}),
		steps: []step{query, query},
		want:  []string{"step 2: status 200", "tokens granted: 1."},
	},
	{
		name:  "a rejected token is replaced",
		steps: []step{query, revokeGrantedTokens, query},
		want:  []string{"step 3: status 200", "tokens granted: 2."},
	},
	{
		name:  "a provider that is unavailable causes 503",
		setUp: providerResponds(idptest.Response{Kind: idptest.Empty, Status: http.StatusServiceUnavailable}),
		steps: []step{query},
		want:  []string{"step 1: status 503", "answer header Retry-After"},
	},
	{
		name:  "a wrong secret makes the instance unhealthy, but it stays live",
		files: map[string]string{"client-secret": "a wrong secret of more than 20 characters"},
		steps: []step{query, adminCall("GET status", "status", "sending.state"), adminCall("GET live"), instanceCommand("status")},
		want:  []string{`field status = "unhealthy"`, "step 3: status 200", "step 4: exit code 1", "archive requests: 0."},
	},
}
