package setup

import (
	"maps"
	"slices"

	"orthanc-oauth/internal/app/config"
)

type (
	questionList = []Question
	settingsMap  = map[string]any
)

func joinQuestions(parts ...questionList) questionList { return slices.Concat(parts...) }

func mergeSettings(parts ...settingsMap) settingsMap {
	all := make(settingsMap)
	for _, part := range parts {
		maps.Copy(all, part)
	}
	return all
}

// These questions and settings apply to every kind of server.
var (
	archiveQuestion = Question{
		Name: "url", Kind: URL, Prompt: "base URL of the archive's DICOMweb service", Example: "https://archive.example.com/dicom-web/",
	}
	caFileQuestion = Question{
		Name: "ca-file", Kind: File, Optional: true, FlagOnly: true, Example: "/etc/ssl/hospital-ca.pem",
		Prompt: "PEM file of the private CA that signed the certificates of the archive and the identity provider",
	}
	serverSettings = settingsMap{"Url": "{url}", "VerifySSL": "{ca-file}"}

	peersQuestion = Question{
		Name: "peers", Optional: true, Example: "orthanc-1.example.com,orthanc-2.example.com",
		Prompt: "host names of all instances that share tokens, including this one, separated by commas",
	}
	gossipSettings = settingsMap{"SecretKey": "{gossip-key}", "SecretKeyFile": "{gossip-key-file}"}
)

// These questions and settings identify and authenticate an OAuth client.
var (
	clientIDQuestion = Question{Name: "client-id", Prompt: "client ID under which Orthanc is registered at the identity provider", Example: "orthanc"}
	clientSettings   = mergeSettings(serverSettings, settingsMap{"TokenEndpoint": "{token-endpoint}", "ClientId": "{client-id}", "Scope": "{scope}", "Audience": "{audience}"})

	expiryQuestion  = Question{Name: "client-secret-expires", Kind: Date, Optional: true, FlagOnly: true, Prompt: "date on which the client secret expires", Example: "2028-03-31"}
	secretQuestions = questionList{
		{Name: "client-secret-file", Kind: Secret, Prompt: "client secret", Example: "/etc/orthanc/archive.secret", Default: "{folder}/{name}.secret", Alternative: "client-secret-env"},
		{Name: "client-secret-env", Optional: true, FlagOnly: true, Prompt: "name of the environment variable that contains the client secret", Example: "ARCHIVE_SECRET"},
		expiryQuestion,
	}
	secretSettings = settingsMap{"ClientSecretFile": "{client-secret-file}", "ClientSecretEnv": "{client-secret-env}", config.SecretExpiryKey: "{client-secret-expires}"}

	keyPasswordQuestion = Question{
		Name: "private-key-password-file", Kind: File, Optional: true, FlagOnly: true,
		Prompt: "file that contains the password of an encrypted private key", Example: "/etc/orthanc/archive.password",
	}
	keyQuestions = questionList{
		{Name: "private-key-file", Kind: Key, Prompt: "private key (PEM, JWK or PFX)", Example: "/etc/orthanc/archive.key", Default: "{folder}/{name}.key"},
		{Name: "key-id", Optional: true, FlagOnly: true, Prompt: "key ID (kid) under which the identity provider knows the key", Example: "orthanc-1", Default: "{own-key-id}"},
		keyPasswordQuestion,
	}
	keySettings = settingsMap{"PrivateKeyFile": "{private-key-file}", "KeyId": "{key-id}", "PrivateKeyPasswordFile": "{private-key-password-file}"}
)

// tokenEndpointQuestion returns the question for the token endpoint. If urlTemplate is not empty,
// the endpoint is derived from other answers and the user is not prompted.
func tokenEndpointQuestion(urlTemplate string) Question {
	return Question{
		Name: TokenEndpointFlag, Kind: URL, FlagOnly: urlTemplate != "", Default: urlTemplate,
		Prompt: "URL of the identity provider's token endpoint", Example: "https://login.example.com/oauth2/token",
	}
}

// aliasAnswer returns a Question.Derive function that also stores the answer under name.
func aliasAnswer(name string) func(string) Answers {
	return func(answer string) Answers { return Answers{name: answer} }
}
