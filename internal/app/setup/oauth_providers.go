package setup

import "regexp"

// This file defines the providers at which an administrator registers an OAuth client. Their
// clients authenticate with a client secret or a private key.

var (
	archiveQuestions = questionList{archiveQuestion, caFileQuestion}
	jwksStep         = "register this public key (also saved in {jwks-file}): {jwks}"

	keycloakQuestions = joinQuestions(archiveQuestions, questionList{
		{
			Name: "realm-url", Kind: URL, Prompt: "URL of the realm in Keycloak", Example: "https://keycloak.example.com/realms/hospital", Alternative: "token-endpoint",
			Pattern: regexp.MustCompile(`^(?P<issuer>https?://.+/realms/(?P<realm>[^/?#]+))/?$`), Strict: true,
		},
		tokenEndpointQuestion("{issuer}/protocol/openid-connect/token"),
		clientIDQuestion,
		{Name: "scope", Optional: true, FlagOnly: true, Prompt: "client scopes to request", Example: "dicomweb"},
	})
	keycloakCreateClient      = "kcadm.sh create clients -r {realm} -s clientId={client-id} -s publicClient=false -s standardFlowEnabled=false -s serviceAccountsEnabled=true -s clientAuthenticatorType="
	keycloakClientInstruction = `in the realm {realm}, create the client {client-id} under Clients > Create client, with "Client authentication" and "Service account roles" turned on. ` +
		`If the client exists, turn on both in its Settings. After "kcadm.sh config credentials", this command creates the client too`
	keycloakAudienceStep = Step{Instruction: "if the archive checks the token's audience or uses introspection, add a mapper: " +
		"Clients > {client-id} > Client scopes > {client-id}-dedicated > Configure a new mapper (or Add mapper > By configuration) > Audience. " +
		`Choose any name, and enter the archive's audience as "Included Custom Audience". For introspection, that is the archive's own client ID`}
	keycloakRoleStep = Step{Instruction: "if the archive requires a role, assign that role: Clients > {client-id} > Service account roles > Assign role. " +
		"Realm roles and client roles are listed separately, so look in both"}

	keycloak = Provider{Name: "keycloak", Title: "Keycloak", Methods: []AuthMethod{
		{
			Name: "secret", Title: "a client secret",
			Questions: joinQuestions(keycloakQuestions, secretQuestions), Settings: mergeSettings(clientSettings, secretSettings),
			GrantSteps: []Step{
				{Instruction: keycloakClientInstruction, Command: keycloakCreateClient + "client-secret"},
				{Instruction: "the secret that init asks for is under Clients > {client-id} > Credentials > Client Secret"},
				keycloakAudienceStep,
				keycloakRoleStep,
			},
		},
		{
			Name: "key", Title: "a private key (Signed JWT)",
			Questions: joinQuestions(keycloakQuestions, keyQuestions), Settings: mergeSettings(clientSettings, keySettings, settingsMap{"AssertionAudience": "{issuer}"}),
			GrantSteps: []Step{
				{Instruction: keycloakClientInstruction, Command: keycloakCreateClient + "client-jwt"},
				{Instruction: `under Clients > {client-id} > Keys > Import, choose the archive format "JSON Web Key Set", and import {jwks-file}. That replaces the client's other keys. The file contains this public key: {jwks}`},
				{Instruction: `under Clients > {client-id} > Credentials, select "Signed JWT" as "Client Authenticator", and save. ` +
					"The client's secret stops working at once, so instances that still use it get no new token until they have the key too"},
				keycloakAudienceStep,
				keycloakRoleStep,
			},
		},
	}}
)

var (
	// domainPattern accepts a domain with or without https://.
	domainPattern = regexp.MustCompile(`^(?:https://)?(?P<host>[^/\s]+)/?$`)

	auth0Questions = joinQuestions(archiveQuestions, questionList{
		{Name: "domain", Prompt: "domain of the Auth0 tenant", Example: "hospital.eu.auth0.com", Alternative: "token-endpoint", Pattern: domainPattern, Strict: true},
		tokenEndpointQuestion("https://{host}/oauth/token"),
		clientIDQuestion,
		{Name: "audience", Prompt: "identifier of the archive's API in Auth0", Example: "https://archive.example.com/dicom-web/"},
	})
	auth0AuthorizeStep = Step{Instruction: "authorize the application for the API: Applications > APIs > the API with the identifier {audience} > Machine to Machine Applications > {client-id}"}

	auth0 = Provider{Name: "auth0", Title: "Auth0", Methods: []AuthMethod{
		{
			Name: "secret", Title: "a client secret", Questions: joinQuestions(auth0Questions, secretQuestions), Settings: mergeSettings(clientSettings, secretSettings),
			GrantSteps: []Step{{Instruction: "in Auth0, make sure that the type of the application {client-id} is Machine to Machine"}, auth0AuthorizeStep},
		},
		{
			Name: "key", Title: "a private key (Private Key JWT)", Questions: joinQuestions(auth0Questions, keyQuestions),
			Settings: mergeSettings(clientSettings, keySettings, settingsMap{"AssertionAudience": "https://{host}/"}),
			GrantSteps: []Step{
				{Instruction: "under Applications > {client-id} > Credentials > Private Key JWT, upload the public key that this command prints. Pass the key ID that Auth0 assigns to init as --key-id", Command: "openssl pkey -in {private-key-file} -pubout"}, auth0AuthorizeStep,
			},
		},
	}}
)

var (
	oktaQuestions = joinQuestions(archiveQuestions, questionList{
		{Name: "domain", Prompt: "domain of the Okta organization", Example: "hospital.okta.com", Alternative: "token-endpoint", Pattern: domainPattern, Strict: true},
		{Name: "authorization-server", Prompt: "ID of the custom authorization server in Okta, as listed under Security > API", Example: "default", Default: "default"},
		tokenEndpointQuestion("https://{host}/oauth2/{authorization-server}/v1/token"),
		clientIDQuestion,
		{Name: "scope", Prompt: "scope that the archive requires", Example: "dicomweb"},
	})
	oktaSteps = []Step{
		{Instruction: "under Security > API > {authorization-server} > Scopes, add the scope {scope}"},
		{Instruction: "under Security > API > {authorization-server} > Access Policies, add a rule that allows the Client Credentials grant for {client-id}"},
		{Instruction: "in Okta, make sure that the type of the application {client-id} is API Services, and that it does not require DPoP"},
	}

	okta = Provider{Name: "okta", Title: "Okta", Methods: []AuthMethod{
		{Name: "secret", Title: "a client secret", Questions: joinQuestions(oktaQuestions, secretQuestions), Settings: mergeSettings(clientSettings, secretSettings), GrantSteps: oktaSteps},
		{
			Name: "key", Title: "a private key (Public key / Private key)", Questions: joinQuestions(oktaQuestions, keyQuestions), Settings: mergeSettings(clientSettings, keySettings),
			GrantSteps: append([]Step{{Instruction: "under Applications > {client-id} > General > Public key / Private key, " + jwksStep}}, oktaSteps...),
		},
	}}
)

var (
	smartScopeQuestion = Question{Name: "scope", Prompt: "scopes to request", Example: "system/ImagingStudy.rs", Default: "system/ImagingStudy.rs"}
	smartSettings      = mergeSettings(clientSettings, keySettings, settingsMap{"Algorithm": "{algorithm}"})
	smartSteps         = []Step{
		{Instruction: "publish {jwks-file} on a public HTTPS server. It contains only the public key"},
		{Instruction: "register a backend service (SMART Backend Services) with the scope {scope} and the URL at which you have published the public key. Epic accepts keys only by URL"},
	}

	smart = Provider{Name: "smart", Title: "SMART Backend Services, such as Epic", Methods: []AuthMethod{
		{
			Name: "fhir-base", Title: "a private key; the token endpoint is discovered from the FHIR server",
			Questions: joinQuestions(archiveQuestions, questionList{
				{Name: "fhir-base", Kind: URL, Prompt: "base URL of the FHIR server", Example: "https://ehr.example.com/fhir/r4"}, clientIDQuestion, smartScopeQuestion,
			}, keyQuestions),
			Settings: mergeSettings(smartSettings, settingsMap{"FhirBase": "{fhir-base}"}), GrantSteps: smartSteps,
		},
		{
			Name: "token-endpoint", Title: "a private key; you enter the token endpoint",
			Questions: joinQuestions(archiveQuestions, questionList{
				tokenEndpointQuestion(""), clientIDQuestion, smartScopeQuestion,
				{Name: "algorithm", FlagOnly: true, Optional: true, Prompt: "signature algorithm: RS384 (RSA) or ES384 (P-384)", Example: "RS384"},
			}, keyQuestions),
			Settings: smartSettings, GrantSteps: smartSteps,
		},
	}}
)

var (
	tokenQuestions = questionList{
		tokenEndpointQuestion(""), clientIDQuestion,
		{Name: "scope", Optional: true, Prompt: "scopes to request, if the identity provider requires any, separated by spaces", Example: "dicomweb"},
		{Name: "audience", Optional: true, Prompt: "audience (the archive's identifier at the identity provider), if one is required", Example: "https://archive.example.com/dicom-web/"},
	}
	genericQuestions = joinQuestions(archiveQuestions, tokenQuestions, questionList{
		{Name: "resource", Optional: true, FlagOnly: true, Prompt: "identifier of the archive to send as \"resource\", if the identity provider requires one, as AD FS does", Example: "https://archive.example.com/dicom-web/"},
	})
	genericSettings  = mergeSettings(clientSettings, settingsMap{"Resource": "{resource}"})
	genericGrantStep = Step{Instruction: "allow the client {client-id} to use the Client Credentials grant, with the scope and audience that the archive expects"}

	generic = Provider{Name: "generic", Title: "another OAuth2 provider", Methods: []AuthMethod{
		{Name: "secret", Title: "a client secret", Questions: joinQuestions(genericQuestions, secretQuestions), Settings: mergeSettings(genericSettings, secretSettings), GrantSteps: []Step{genericGrantStep}},
		{
			Name: "key", Title: "a private key (private_key_jwt)", Questions: joinQuestions(genericQuestions, keyQuestions), Settings: mergeSettings(genericSettings, keySettings),
			GrantSteps: []Step{genericGrantStep, {Instruction: "in the client's settings, " + jwksStep}},
		},
		{
			Name: "certificate", Title: "a client certificate (tls_client_auth)",
			Questions: joinQuestions(genericQuestions, questionList{
				{Name: "certificate-file", Kind: File, Prompt: "client certificate (PEM)", Example: "/etc/orthanc/client.crt"},
				{Name: "certificate-key-file", Kind: File, Optional: true, Prompt: "private key of the client certificate, if it is in a separate file", Example: "/etc/orthanc/client.key"},
			}),
			Settings:   mergeSettings(genericSettings, settingsMap{"AuthStyle": "tls_client_auth", "CertificateFile": "{certificate-file}", "CertificateKeyFile": "{certificate-key-file}"}),
			GrantSteps: []Step{genericGrantStep, {Instruction: "register the certificate in {certificate-file} for the client {client-id}"}},
		},
		{
			Name: "assertion", Title: "a token file from another identity provider (workload identity federation)",
			Questions:  joinQuestions(genericQuestions, questionList{{Name: "assertion-file", Kind: File, Prompt: "file that contains the workload identity token", Example: "/var/run/secrets/tokens/orthanc"}}),
			Settings:   mergeSettings(genericSettings, settingsMap{"AssertionFile": "{assertion-file}"}),
			GrantSteps: []Step{genericGrantStep, {Instruction: "configure the identity provider to trust the issuer and subject (claims iss and sub) of the token in {assertion-file}"}},
		},
	}}
)
