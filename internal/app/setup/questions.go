package setup

import (
	"maps"
	"slices"
)

type (
	questions = []Question
	keys      = map[string]any
)

func ask(parts ...questions) questions { return slices.Concat(parts...) }

func with(parts ...keys) keys {
	all := make(keys)
	for _, part := range parts {
		maps.Copy(all, part)
	}
	return all
}

// What every server has.
var (
	archive = Question{
		Name: "url", Kind: URL, Ask: "root of the archive's DICOMweb service", Such: "https://archive.example.com/dicom-web/",
	}
	authority = Question{
		Name: "ca-file", Kind: File, Optional: true, Quiet: true, Such: "/etc/ssl/hospital-ca.pem",
		Ask: "PEM file of the CA that signed the archive's certificate, if it is a private CA",
	}
	server = keys{"Url": "{url}", "VerifySSL": "{ca-file}"}

	peers = Question{
		Name: "peers", Optional: true, Such: "orthanc-1.example.com,orthanc-2.example.com",
		Ask: "host names of all instances that share tokens, this one included",
	}
	gossip = keys{"SecretKey": "{gossip-key}", "SecretKeyFile": "{gossip-key-file}"}
)

// What a client is known by, and how it proves that it is the one.
var (
	clientID = Question{Name: "client-id", Ask: "client id at the provider", Such: "orthanc"}
	client   = with(server, keys{"TokenEndpoint": "{token-endpoint}", "ClientId": "{client-id}", "Scope": "{scope}", "Audience": "{audience}"})

	secretAsked = questions{
		{Name: "client-secret-file", Kind: Secret, Ask: "client secret", Such: "/etc/orthanc/archive.secret", Default: "{folder}/{name}.secret", Instead: "client-secret-env"},
		{Name: "client-secret-env", Optional: true, Quiet: true, Ask: "Orthanc's environment variable with the client secret", Such: "ARCHIVE_SECRET"},
	}
	secretKeys = keys{"ClientSecretFile": "{client-secret-file}", "ClientSecretEnv": "{client-secret-env}"}

	keyPassword = Question{
		Name: "private-key-password-file", Kind: File, Optional: true, Quiet: true,
		Ask: "file with the password of an encrypted private key", Such: "/etc/orthanc/archive.password",
	}
	keyAsked = questions{
		{Name: "private-key-file", Kind: Key, Ask: "private key (PEM, JWK or PFX)", Such: "/etc/orthanc/archive.key", Default: "{folder}/{name}.key"},
		{Name: "key-id", Optional: true, Quiet: true, Ask: "name of the key at the provider (kid)", Such: "orthanc-1", Default: "{own-key-id}"},
		keyPassword,
	}
	keyKeys = keys{"PrivateKeyFile": "{private-key-file}", "KeyId": "{key-id}", "PrivateKeyPasswordFile": "{private-key-password-file}"}
)

// endpoint is asked only where it does not follow from other answers.
func endpoint(from string) Question {
	return Question{
		Name: "token-endpoint", Kind: URL, Quiet: from != "", Default: from,
		Ask: "the provider's token endpoint", Such: "https://login.example.com/oauth2/token",
	}
}

// as keeps an answer under another name too.
func as(name string) func(string) Answers {
	return func(answer string) Answers { return Answers{name: answer} }
}
