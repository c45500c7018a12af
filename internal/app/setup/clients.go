package setup

import "regexp"

// Providers whose clients are registered by hand. Each knows a secret and a key.

var (
	anyArchive = questions{archive, authority}
	jwksStep   = "register the public key, which is also in {jwks-file}: {jwks}"

	realm = ask(anyArchive, questions{
		{
			Name: "realm-url", Kind: URL, Ask: "URL of the realm", Such: "https://keycloak.example.com/realms/hospital", Instead: "token-endpoint",
			Finds: regexp.MustCompile(`^(?P<issuer>https?://.+/realms/(?P<realm>[^/?#]+))/?$`), Strict: true,
		},
		endpoint("{issuer}/protocol/openid-connect/token"),
		clientID,
		{Name: "scope", Optional: true, Quiet: true, Ask: "client scopes to ask for", Such: "dicomweb"},
	})
	newRealmClient = "kcadm.sh create clients -r {realm} -s clientId={client-id} -s publicClient=false -s standardFlowEnabled=false -s serviceAccountsEnabled=true -s clientAuthenticatorType="
	realmAudience  = Step{Do: "if the archive checks a token's audience, give the client an Audience mapper: Clients, {client-id}, Client scopes, {client-id}-dedicated, Add mapper"}

	keycloak = Provider{Name: "keycloak", Title: "Keycloak", Ways: []Way{
		{
			Name: "secret", Title: "a client secret",
			Ask: ask(realm, secretAsked), Server: with(client, secretKeys),
			Grant: []Step{
				{Do: "create the client, unless it exists; its secret is under Clients, {client-id}, Credentials", Run: newRealmClient + "client-secret"},
				{Do: "an existing client needs Client authentication and Service accounts roles switched on"},
				realmAudience,
			},
		},
		{
			Name: "key", Title: "a private key (Signed JWT)",
			Ask: ask(realm, keyAsked), Server: with(client, keyKeys, keys{"AssertionAudience": "{issuer}"}),
			Grant: []Step{
				{Do: "create the client, unless it exists", Run: newRealmClient + "client-jwt"},
				{Do: "under Clients, {client-id}, Keys, Import, JSON Web Key Set, " + jwksStep},
				realmAudience,
			},
		},
	}}
)

var (
	// domain is taken with or without https://.
	domain = regexp.MustCompile(`^(?:https://)?(?P<host>[^/\s]+)/?$`)

	tenant = ask(anyArchive, questions{
		{Name: "domain", Ask: "domain of the tenant", Such: "hospital.eu.auth0.com", Instead: "token-endpoint", Finds: domain, Strict: true},
		endpoint("https://{host}/oauth/token"),
		clientID,
		{Name: "audience", Ask: "Identifier of the archive's API", Such: "https://archive.example.com/dicom-web/"},
	})
	authorized = Step{Do: "authorize the application for the API: Applications, APIs, the one with the Identifier {audience}, Machine to Machine Applications, {client-id}"}

	auth0 = Provider{Name: "auth0", Title: "Auth0", Ways: []Way{
		{
			Name: "secret", Title: "a client secret", Ask: ask(tenant, secretAsked), Server: with(client, secretKeys),
			Grant: []Step{{Do: "the application is of the type Machine to Machine"}, authorized},
		},
		{
			Name: "key", Title: "a private key (Private Key JWT)", Ask: ask(tenant, keyAsked),
			Server: with(client, keyKeys, keys{"AssertionAudience": "https://{host}/"}),
			Grant: []Step{
				{Do: "under Applications, {client-id}, Credentials, Private Key JWT, upload the public key; --key-id is the name that it gets there", Run: "openssl pkey -in {private-key-file} -pubout"}, authorized,
			},
		},
	}}
)

var (
	organization = ask(anyArchive, questions{
		{Name: "domain", Ask: "domain of the organization", Such: "hospital.okta.com", Instead: "token-endpoint", Finds: domain, Strict: true},
		{Name: "authorization-server", Ask: "authorization server, which is not the org server", Such: "default", Default: "default"},
		endpoint("https://{host}/oauth2/{authorization-server}/v1/token"),
		clientID,
		{Name: "scope", Ask: "scope of the archive", Such: "dicomweb"},
	})
	oktaPolicy = []Step{
		{Do: "under Security, API, {authorization-server}, Scopes, add {scope}"},
		{Do: "under Security, API, {authorization-server}, Access Policies, let a rule allow Client Credentials to {client-id}"},
		{Do: "the application is of the type API Services, and does not require DPoP"},
	}

	okta = Provider{Name: "okta", Title: "Okta", Ways: []Way{
		{Name: "secret", Title: "a client secret", Ask: ask(organization, secretAsked), Server: with(client, secretKeys), Grant: oktaPolicy},
		{
			Name: "key", Title: "a private key (Public key / Private key)", Ask: ask(organization, keyAsked), Server: with(client, keyKeys),
			Grant: append([]Step{{Do: "under Applications, {client-id}, General, Public key / Private key, " + jwksStep}}, oktaPolicy...),
		},
	}}
)

var (
	smartScope = Question{Name: "scope", Ask: "scopes of the client", Such: "system/ImagingStudy.rs", Default: "system/ImagingStudy.rs"}
	smartKeys  = with(client, keyKeys, keys{"Algorithm": "{algorithm}"})
	backend    = []Step{
		{Do: "copy {jwks-file} to a public web server with https. It contains only the public key"},
		{Do: "register a backend service (SMART Backend Services) with the scope {scope} and the URL of that file. Epic accepts keys only by URL"},
	}

	smart = Provider{Name: "smart", Title: "SMART Backend Services, such as Epic", Ways: []Way{
		{
			Name: "fhir-base", Title: "a private key, and a FHIR server that says where its tokens are",
			Ask: ask(anyArchive, questions{
				{Name: "fhir-base", Kind: URL, Ask: "base URL of the FHIR server", Such: "https://ehr.example.com/fhir/r4"}, clientID, smartScope,
			}, keyAsked),
			Server: with(smartKeys, keys{"FhirBase": "{fhir-base}"}), Grant: backend,
		},
		{
			Name: "token-endpoint", Title: "a private key, and a token endpoint that is known",
			Ask: ask(anyArchive, questions{
				endpoint(""), clientID, smartScope,
				{Name: "algorithm", Quiet: true, Optional: true, Ask: "how the key signs: RS384 (RSA) or ES384 (P-384)", Such: "RS384"},
			}, keyAsked),
			Server: smartKeys, Grant: backend,
		},
	}}
)

var (
	anyToken = questions{
		endpoint(""), clientID,
		{Name: "scope", Optional: true, Ask: "scopes, separated by blanks, if the provider requires any", Such: "dicomweb"},
		{Name: "audience", Optional: true, Ask: "audience, if the provider requires one", Such: "https://archive.example.com/dicom-web/"},
	}
	anyClient = ask(anyArchive, anyToken, questions{
		{Name: "resource", Optional: true, Quiet: true, Ask: "resource, if the provider requires one (ADFS)", Such: "https://archive.example.com/dicom-web/"},
	})
	anyServer = with(client, keys{"Resource": "{resource}"})
	anyGrant  = Step{Do: "allow {client-id} the grant Client Credentials, with the scope and the audience that the archive expects"}

	generic = Provider{Name: "generic", Title: "another OAuth2 provider", Ways: []Way{
		{Name: "secret", Title: "a client secret", Ask: ask(anyClient, secretAsked), Server: with(anyServer, secretKeys), Grant: []Step{anyGrant}},
		{
			Name: "key", Title: "a private key (private_key_jwt)", Ask: ask(anyClient, keyAsked), Server: with(anyServer, keyKeys),
			Grant: []Step{anyGrant, {Do: "at the client's entry, " + jwksStep}},
		},
		{
			Name: "certificate", Title: "a client certificate (tls_client_auth)",
			Ask: ask(anyClient, questions{
				{Name: "certificate-file", Kind: File, Ask: "client certificate (PEM)", Such: "/etc/orthanc/client.crt"},
				{Name: "certificate-key-file", Kind: File, Optional: true, Ask: "its key, if it is in a separate file", Such: "/etc/orthanc/client.key"},
			}),
			Server: with(anyServer, keys{"AuthStyle": "tls_client_auth", "CertificateFile": "{certificate-file}", "CertificateKeyFile": "{certificate-key-file}"}),
			Grant:  []Step{anyGrant, {Do: "register the certificate of {certificate-file} for the client"}},
		},
		{
			Name: "assertion", Title: "a token that another provider writes to a file",
			Ask:    ask(anyClient, questions{{Name: "assertion-file", Kind: File, Ask: "file with that token", Such: "/var/run/secrets/tokens/orthanc"}}),
			Server: with(anyServer, keys{"AssertionFile": "{assertion-file}"}),
			Grant:  []Step{anyGrant, {Do: "have the provider trust the token's issuer and subject (iss, sub)"}},
		},
	}}
)
