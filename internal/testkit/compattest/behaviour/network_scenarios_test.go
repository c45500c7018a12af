package behaviour

import (
	"fmt"
	"net/http"

	"orthanc-oauth/internal/testkit/awstest"
	"orthanc-oauth/internal/testkit/cloudtest"
)

const (
	remoteServer = `"Url": "http://{remote}/dicom-web/"`
	viaProxy     = "step 1: proxy received GET"
)

// proxyScenarios are about the variables and the setting that choose an HTTP proxy.
var proxyScenarios = []scenario{
	{
		name:   "http_proxy with a port",
		server: remoteServer,
		env:    []string{"http_proxy=http://user:word@{proxy}:3128"},
		setUp:  archiveBehindProxy("3128"),
		steps:  []step{query},
		want:   []string{succeeds, viaProxy, "header Proxy-Authorization: Basic"},
	},
	{
		name:   "HTTP_PROXY in capitals is the only route to the archive",
		server: remoteServer,
		env:    []string{"HTTP_PROXY=http://{proxy}:3128"},
		setUp:  archiveBehindProxy("3128"),
		steps:  []step{query, upload(512)},
		want:   []string{"step 1: status 502", "set http_proxy"},
	},
	{
		name:   "HTTP_PROXY in capitals is meant for other programs",
		server: remoteServer,
		env:    []string{"HTTP_PROXY=http://{closed}"},
		setUp:  archiveIsRemote,
		steps:  []step{query},
		want:   []string{succeeds},
	},
	{
		name:   "a proxy variable without a port means port 80",
		server: remoteServer,
		env:    []string{"http_proxy=http://{proxy}"},
		setUp:  archiveBehindProxy("80"),
		steps:  []step{upload(512), query},
		want:   []string{"step 1: status 502", "add the proxy's port to http_proxy"},
	},
	{
		name:   "a proxy variable without a port means port 1080",
		server: remoteServer,
		env:    []string{"http_proxy=http://{proxy}"},
		setUp:  archiveBehindProxy("1080"),
		steps:  []step{query},
		want:   []string{succeeds, viaProxy},
	},
	{
		name:   "ALL_PROXY is meant for other programs",
		server: remoteServer,
		env:    []string{"ALL_PROXY=socks5://{closed}"},
		setUp:  archiveIsRemote,
		steps:  []step{query},
		want:   []string{"step 1: status 502", "archive requests: 0.", "to no_proxy"},
	},
	{
		name:   "ALL_PROXY is the only route to the archive",
		server: remoteServer,
		env:    []string{"ALL_PROXY=http://{proxy}:3128"},
		setUp:  archiveBehindProxy("3128"),
		steps:  []step{query},
		want:   []string{succeeds, viaProxy},
	},
	{
		name:   "no_proxy exempts the archive",
		server: remoteServer,
		env:    []string{"http_proxy=http://{closed}", "no_proxy=example.org,198.18.0.0/24"},
		setUp:  archiveIsRemote,
		steps:  []step{query},
		want:   []string{succeeds},
	},
	{
		name:   "HttpProxy takes precedence over the variables",
		server: remoteServer,
		root:   `"HttpProxy": "{proxy}:3128"`,
		env:    []string{"http_proxy=http://{closed}"},
		setUp:  archiveBehindProxy("3128"),
		steps:  []step{query},
		want:   []string{succeeds, viaProxy},
	},
	{
		name:   "an HttpProxy that is down is not bypassed",
		server: remoteServer,
		root:   `"HttpProxy": "{closed}"`,
		setUp:  archiveIsRemote,
		steps:  []step{query},
		want:   []string{"step 1: status 502", "archive requests: 0."},
	},
}

const (
	withoutClient = `"TokenEndpoint": null, "ClientId": null, "ClientSecretFile": null`
	awsServer     = withoutClient + `, "ProviderType": "aws", "Region": "eu-west-1", "UseInstanceProfile": true`
)

// cloudScenarios are about the identities of Azure, Google and AWS, with simulated services.
var cloudScenarios = []scenario{
	{
		name:   "Azure: TenantId gives the token endpoint",
		server: `"TokenEndpoint": null, "TenantId": "hospital.example", "AuthorityHost": "http://{provider}", "Scope": "https://dicom.example/.default"`,
		steps:  []step{query},
		want:   []string{succeeds, "provider received POST /hospital.example/oauth2/v2.0/token"},
	},
	{
		name:   "Azure: a managed identity asks for the DICOM service by default",
		server: withoutClient + `, "ProviderType": "azuremanagedidentity"`,
		env:    []string{"IDENTITY_ENDPOINT=http://{provider}/msi/token", "IDENTITY_HEADER=of-app-service"},
		setUp:  func(e *testEnv) { e.provider = &cloudtest.Cloud{IdentityHeader: "of-app-service"} },
		steps:  []step{query},
		want:   []string{succeeds, "dicom.healthcareapis.azure.com"},
	},
	{
		name: "Azure: init grants the role only on the DICOM service",
		host: commandsOnly,
		steps: []step{runCommand("init azure --dry-run --url https://hospital-pacs.dicom.azurehealthcareapis.com/v2/ " +
			"--tenant 11111111-2222-3333-4444-555555555555 --client-id 66666666-7777-8888-9999-000000000000 --client-secret-file {dir}/client-secret")},
		want:  []string{"step 1: exit code 0", "az role assignment create", `--scope "$id"`},
		never: []string{`--scope "$(`},
	},
	{
		name: "Google: two people who signed in with gcloud keep their own tokens",
		section: `"Servers": {
			"pacs": {"Url": "http://{archive}/dicom-web/", "ProviderType": "google", "AuthorizedUserFile": "{dir}/alice"},
			"other": {"Url": "http://{archive}/dicom-web/", "ProviderType": "google", "AuthorizedUserFile": "{dir}/bob"}}`,
		files: map[string]string{"alice": gcloudLogin("alice"), "bob": gcloudLogin("bob")},
		setUp: providerGrantsByRefreshToken,
		steps: []step{query, request("GET /other/studies", "")},
		want:  []string{"step 1: archive header Authorization: Bearer token-1", "step 2: archive header Authorization: Bearer token-2"},
	},
	{
		name:   "AWS: the role of an EC2 instance signs requests",
		server: awsServer + `, "RoleArn": "arn:aws:iam::123456789012:role/orthanc"`,
		env:    []string{"AWS_EC2_METADATA_SERVICE_ENDPOINT=http://{provider}"},
		setUp:  providerIsAWS,
		steps:  []step{query, upload(512)},
		want:   []string{succeeds, "step 2: status 200", "archive header Authorization: AWS4-HMAC-SHA256"},
	},
	{
		name:   "AWS: nothing is sent if RoleArn names another account",
		server: awsServer + `, "RoleArn": "arn:aws:iam::999999999999:role/orthanc"`,
		env:    []string{"AWS_EC2_METADATA_SERVICE_ENDPOINT=http://{provider}"},
		setUp:  providerIsAWS,
		steps:  []step{query},
		want:   []string{"archive requests: 0.", "RoleArn"},
	},
	{
		name:    "AWS: sessions of EKS Pod Identity are not shared",
		server:  awsServer + `, "RoleArn": "arn:aws:iam::123456789012:role/orthanc"`,
		section: gossipSection,
		env:     []string{"AWS_CONTAINER_CREDENTIALS_FULL_URI=http://{provider}/v1/credentials"},
		setUp:   providerIsAWS,
		steps:   []step{query, adminCall("GET servers", "servers.0.shared")},
		want:    []string{succeeds, "shared = false"},
	},
	{
		name:    "the configuration's fingerprint stays the same",
		server:  `"Url": "https://pacs.example/dicom-web/", "TokenEndpoint": "https://login.example/token", "ClientSecretFile": null, "ClientSecret": "` + clientSecret + `"`,
		section: gossipSection,
		steps:   []step{recordMetrics("orthanc_oauth_config_fingerprint_info")},
		want:    []string{"metric orthanc_oauth_config_fingerprint_info"},
	},
}

const gossipSection = `"CacheBackend": "gossip", "Gossip": {"BindAddr": "127.0.0.1", "BindPort": 0, "SecretKey": "q5Yk3mXl0VnB8sJt2RfE7uHc9WdA4zGp6LiO1xTbNyM="}`

// gcloudLogin returns the credentials file that gcloud writes when a person signs in. The client id
// and secret are the same for everybody; only the refresh token differs.
func gcloudLogin(person string) string {
	return `{"type": "authorized_user", "client_id": "gcloud", "client_secret": "secret-of-gcloud",
		"refresh_token": "refresh-token-of-` + person + `", "token_uri": "http://{provider}/token"}`
}

func providerGrantsByRefreshToken(e *testEnv) {
	e.provider = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		grant := fmt.Sprintf(`{"access_token": "for-%s", "token_type": "Bearer", "expires_in": 3600}`, r.FormValue("refresh_token"))
		fixedResponse(http.StatusOK, grant, "Content-Type: application/json")(rw, r)
	})
}

func providerIsAWS(e *testEnv) { e.provider = &awstest.Cloud{Role: "orthanc"} }
