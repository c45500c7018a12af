package setup

import "regexp"

// This file defines the providers at which an administrator registers an OAuth client. Their
// clients authenticate with a client secret or a private key.

var (
	archiveQuestions = questionList{archiveQuestion, caFileQuestion}
	jwksStep         = "register the public key, which is also in {jwks-file}: {jwks}"

	keycloakQuestions = joinQuestions(archiveQuestions, questionList{
		{
			Name: "realm-url", Kind: URL, Prompt: "URL of the realm", Example: "https://keycloak.example.com/realms/hospital", Alternative: "token-endpoint",
			Pattern: regexp.MustCompile(`^(?P<issuer>https?://.+/realms/(?P<realm>[^/?#]+))/?$`), Strict: true,
		},
		tokenEndpointQuestion("{issuer}/protocol/openid-connect/token"),
		clientIDQuestion,
		{Name: "scope", Optional: true, FlagOnly: true, Prompt: "client scopes to ask for", Example: "dicomweb"},
	})
	keycloakCreateClient = "kcadm.sh create clients -r {realm} -s clientId={client-id} -s publicClient=false -s standardFlowEnabled=false -s serviceAccountsEnabled=true -s clientAuthenticatorType="
	keycloakAudienceStep = Step{Instruction: "if the archive checks a token's audience, give the client an Audience mapper: Clients, {client-id}, Client scopes, {client-id}-dedicated, Add mapper"}

	keycloak = Provider{Name: "keycloak", Title: "Keycloak", Methods: []AuthMethod{
		{
			Name: "secret", Title: "a client secret",
			Questions: joinQuestions(keycloakQuestions, secretQuestions), Settings: mergeSettings(clientSettings, secretSettings),
			GrantSteps: []Step{
				{Instruction: "create the client, unless it exists; its secret is under Clients, {client-id}, Credentials", Command: keycloakCreateClient + "client-secret"},
				{Instruction: "an existing client needs Client authentication and Service accounts roles switched on"},
				keycloakAudienceStep,
			},
		},
		{
			Name: "key", Title: "a private key (Signed JWT)",
			Questions: joinQuestions(keycloakQuestions, keyQuestions), Settings: mergeSettings(clientSettings, keySettings, settingsMap{"AssertionAudience": "{issuer}"}),
			GrantSteps: []Step{
				{Instruction: "create the client, unless it exists", Command: keycloakCreateClient + "client-jwt"},
				{Instruction: "under Clients, {client-id}, Keys, Import, JSON Web Key Set, " + jwksStep},
				keycloakAudienceStep,
			},
		},
	}}
)

var (
	// domainPattern accepts a domain with or without https://.
	domainPattern = regexp.MustCompile(`^(?:https://)?(?P<host>[^/\s]+)/?$`)

	auth0Questions = joinQuestions(archiveQuestions, questionList{
		{Name: "domain", Prompt: "domain of the tenant", Example: "hospital.eu.auth0.com", Alternative: "token-endpoint", Pattern: domainPattern, Strict: true},
		tokenEndpointQuestion("https://{host}/oauth/token"),
		clientIDQuestion,
		{Name: "audience", Prompt: "Identifier of the archive's API", Example: "https://archive.example.com/dicom-web/"},
	})
	auth0AuthorizeStep = Step{Instruction: "authorize the application for the API: Applications, APIs, the one with the Identifier {audience}, Machine to Machine Applications, {client-id}"}

	auth0 = Provider{Name: "auth0", Title: "Auth0", Methods: []AuthMethod{
		{
			Name: "secret", Title: "a client secret", Questions: joinQuestions(auth0Questions, secretQuestions), Settings: mergeSettings(clientSettings, secretSettings),
			GrantSteps: []Step{{Instruction: "the application is of the type Machine to Machine"}, auth0AuthorizeStep},
		},
		{
			Name: "key", Title: "a private key (Private Key JWT)", Questions: joinQuestions(auth0Questions, keyQuestions),
			Settings: mergeSettings(clientSettings, keySettings, settingsMap{"AssertionAudience": "https://{host}/"}),
			GrantSteps: []Step{
				{Instruction: "under Applications, {client-id}, Credentials, Private Key JWT, upload the public key; --key-id is the name that it gets there", Command: "openssl pkey -in {private-key-file} -pubout"}, auth0AuthorizeStep,
			},
		},
	}}
)

var (
	oktaQuestions = joinQuestions(archiveQuestions, questionList{
		{Name: "domain", Prompt: "domain of the organization", Example: "hospital.okta.com", Alternative: "token-endpoint", Pattern: domainPattern, Strict: true},
		{Name: "authorization-server", Prompt: "authorization server, which is not the org server", Example: "default", Default: "default"},
		tokenEndpointQuestion("https://{host}/oauth2/{authorization-server}/v1/token"),
		clientIDQuestion,
		{Name: "scope", Prompt: "scope of the archive", Example: "dicomweb"},
	})
	oktaSteps = []Step{
		{Instruction: "under Security, API, {authorization-server}, Scopes, add {scope}"},
		{Instruction: "under Security, API, {authorization-server}, Access Policies, let a rule allow Client Credentials to {client-id}"},
		{Instruction: "the application is of the type API Services, and does not require DPoP"},
	}

	okta = Provider{Name: "okta", Title: "Okta", Methods: []AuthMethod{
		{Name: "secret", Title: "a client secret", Questions: joinQuestions(oktaQuestions, secretQuestions), Settings: mergeSettings(clientSettings, secretSettings), GrantSteps: oktaSteps},
		{
			Name: "key", Title: "a private key (Public key / Private key)", Questions: joinQuestions(oktaQuestions, keyQuestions), Settings: mergeSettings(clientSettings, keySettings),
			GrantSteps: append([]Step{{Instruction: "under Applications, {client-id}, General, Public key / Private key, " + jwksStep}}, oktaSteps...),
		},
	}}
)

var (
	smartScopeQuestion = Question{Name: "scope", Prompt: "scopes of the client", Example: "system/ImagingStudy.rs", Default: "system/ImagingStudy.rs"}
	smartSettings      = mergeSettings(clientSettings, keySettings, settingsMap{"Algorithm": "{algorithm}"})
	smartSteps         = []Step{
		{Instruction: "copy {jwks-file} to a public web server with https. It contains only the public key"},
		{Instruction: "register a backend service (SMART Backend Services) with the scope {scope} and the URL of that file. Epic accepts keys only by URL"},
	}

	smart = Provider{Name: "smart", Title: "SMART Backend Services, such as Epic", Methods: []AuthMethod{
		{
			Name: "fhir-base", Title: "a private key, and a FHIR server that says where its tokens are",
			Questions: joinQuestions(archiveQuestions, questionList{
				{Name: "fhir-base", Kind: URL, Prompt: "base URL of the FHIR server", Example: "https://ehr.example.com/fhir/r4"}, clientIDQuestion, smartScopeQuestion,
			}, keyQuestions),
			Settings: mergeSettings(smartSettings, settingsMap{"FhirBase": "{fhir-base}"}), GrantSteps: smartSteps,
		},
		{
			Name: "token-endpoint", Title: "a private key, and a token endpoint that is known",
			Questions: joinQuestions(archiveQuestions, questionList{
				tokenEndpointQuestion(""), clientIDQuestion, smartScopeQuestion,
				{Name: "algorithm", FlagOnly: true, Optional: true, Prompt: "how the key signs: RS384 (RSA) or ES384 (P-384)", Example: "RS384"},
			}, keyQuestions),
			Settings: smartSettings, GrantSteps: smartSteps,
		},
	}}
)

var (
	tokenQuestions = questionList{
		tokenEndpointQuestion(""), clientIDQuestion,
		{Name: "scope", Optional: true, Prompt: "scopes, separated by blanks, if the provider requires any", Example: "dicomweb"},
		{Name: "audience", Optional: true, Prompt: "audience, if the provider requires one", Example: "https://archive.example.com/dicom-web/"},
	}
	genericQuestions = joinQuestions(archiveQuestions, tokenQuestions, questionList{
		{Name: "resource", Optional: true, FlagOnly: true, Prompt: "resource, if the provider requires one (ADFS)", Example: "https://archive.example.com/dicom-web/"},
	})
	genericSettings  = mergeSettings(clientSettings, settingsMap{"Resource": "{resource}"})
	genericGrantStep = Step{Instruction: "allow {client-id} the grant Client Credentials, with the scope and the audience that the archive expects"}

	generic = Provider{Name: "generic", Title: "another OAuth2 provider", Methods: []AuthMethod{
		{Name: "secret", Title: "a client secret", Questions: joinQuestions(genericQuestions, secretQuestions), Settings: mergeSettings(genericSettings, secretSettings), GrantSteps: []Step{genericGrantStep}},
		{
			Name: "key", Title: "a private key (private_key_jwt)", Questions: joinQuestions(genericQuestions, keyQuestions), Settings: mergeSettings(genericSettings, keySettings),
			GrantSteps: []Step{genericGrantStep, {Instruction: "at the client's entry, " + jwksStep}},
		},
		{
			Name: "certificate", Title: "a client certificate (tls_client_auth)",
			Questions: joinQuestions(genericQuestions, questionList{
				{Name: "certificate-file", Kind: File, Prompt: "client certificate (PEM)", Example: "/etc/orthanc/client.crt"},
				{Name: "certificate-key-file", Kind: File, Optional: true, Prompt: "its key, if it is in a separate file", Example: "/etc/orthanc/client.key"},
			}),
			Settings:   mergeSettings(genericSettings, settingsMap{"AuthStyle": "tls_client_auth", "CertificateFile": "{certificate-file}", "CertificateKeyFile": "{certificate-key-file}"}),
			GrantSteps: []Step{genericGrantStep, {Instruction: "register the certificate of {certificate-file} for the client"}},
		},
		{
			Name: "assertion", Title: "a token that another provider writes to a file",
			Questions:  joinQuestions(genericQuestions, questionList{{Name: "assertion-file", Kind: File, Prompt: "file with that token", Example: "/var/run/secrets/tokens/orthanc"}}),
			Settings:   mergeSettings(genericSettings, settingsMap{"AssertionFile": "{assertion-file}"}),
			GrantSteps: []Step{genericGrantStep, {Instruction: "have the provider trust the token's issuer and subject (iss, sub)"}},
		},
	}}
)
