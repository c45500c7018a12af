package config

import (
	"strconv"
	"strings"
	"testing"
)

const tenant = "01234567-89ab-cdef-0123-456789abcdef"

// withEntraClient returns an orthanc.json whose server is an Entra ID application with a client
// secret and the given keys.
func withEntraClient(keys string) string {
	return withAccount(`, "ClientId": "id", "ClientSecret": "a-secret-of-more-than-20-characters", ` + keys)
}

func TestServers_TokenEndpointIsDerivedFromTenant(t *testing.T) {
	for keys, want := range map[string][2]string{
		`"ProviderType": "azure", "TenantId": "` + tenant + `"`: {"https://login.microsoftonline.com/" + tenant + "/oauth2/v2.0/token", dicomScope},
		`"TenantId": "hospital.onmicrosoft.com", "Scope": "api://x/.default"`: {
			"https://login.microsoftonline.com/hospital.onmicrosoft.com/oauth2/v2.0/token", "api://x/.default",
		},
		`"TenantId": "` + tenant + `", "AuthorityHost": "https://login.microsoftonline.us/", "Scope": "https://x.us/.default"`: {
			"https://login.microsoftonline.us/" + tenant + "/oauth2/v2.0/token", "https://x.us/.default",
		},
		`"TenantId": "` + tenant + `", "TokenEndpoint": "https://login.microsoftonline.com/hospital.example.com/oauth2/v2.0/token", "Scope": "https://x/.default"`: {
			"https://login.microsoftonline.com/hospital.example.com/oauth2/v2.0/token", "https://x/.default",
		},
	} {
		cfg := mustParse(t, withEntraClient(keys), Options{})
		s := cfg.Servers[0]
		if s.TokenEndpoint != want[0] || s.Scope != want[1] || s.Provider != "azure" || warningsOf(cfg) != "" {
			t.Errorf("%s: %s %q %s; warnings %q", keys, s.TokenEndpoint, s.Scope, s.Provider, warningsOf(cfg))
		}
	}
}

// The defaults of AuthorityHost and Scope are valid only in Azure's public cloud.
func TestServers_AzureGovernmentWarnsAboutPublicCloudDefaults(t *testing.T) {
	const client = `"ClientId": "id", "ClientSecret": "a-secret-of-more-than-20-characters", "TenantId": "` + tenant + `"`
	const machine, scope = `"ProviderType": "azuremanagedidentity"`, `, "Scope": "https://x.us/.default"`
	for _, c := range []struct{ domain, keys, want string }{
		{"us", client, "AuthorityHost: is not set"},
		{"US:443", client + scope, "AuthorityHost: is not set"},
		{"us", client + scope + `, "AuthorityHost": "https://login.microsoftonline.us"`, ""},
		{"us", machine, "Scope: is not set"},
		{"us", machine + scope, ""},
		{"com", client, ""},
		{"com", machine, ""},
	} {
		text := `{"DicomWebOAuth": {"Servers": {"azure": {"Url": "https://a-b.dicom.azurehealthcareapis.` + c.domain + `/v2/", ` + c.keys + `}}}}`
		if got := warningsOf(mustParse(t, text, Options{})); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s, %s: warnings %q, want %q", c.domain, c.keys, got, c.want)
		}
	}
}

// Each mistake causes exactly one error, which names the key and the fix.
func TestServers_WrongTenants(t *testing.T) {
	for keys, wantError := range map[string]string{
		`"TenantId": "common"`:   `TenantId: found "common"; allowed: the tenant's id`,
		`"TenantId": ""`:         `TenantId: is empty; enter a value, or check that its ${VAR} is set`,
		`"TenantId": "../x.com"`: `TenantId: found "../x.com"`,
		`"TenantId": "` + tenant + `", "AuthorityHost": "http://login.microsoftonline.us"`:                                     `AuthorityHost: found`,
		`"TenantId": "` + tenant + `", "AuthorityHost": "https://login.microsoftonline.us"`:                                    `Scope: is missing; with AuthorityHost`,
		`"TenantId": "` + tenant + `", "ProviderType": "keycloak"`:                                                             `cannot be used with ProviderType "keycloak"`,
		`"AuthorityHost": "https://login.microsoftonline.us"`:                                                                  `TenantId: is empty`,
		`"TenantId": "` + tenant + `", "TokenEndpoint": "https://login.microsoftonline.com/` + tenant[:35] + `0/oauth2/token"`: `differs from the tenant in TokenEndpoint`,
	} {
		if _, err := Parse([]byte(withEntraClient(keys)), Options{}); err == nil || !strings.Contains(err.Error(), wantError) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: got\n%v\nwant %s", keys, err, wantError)
		}
	}
}

// A pod's environment variables are used only if UseWorkloadIdentity is set.
func TestServers_WorkloadIdentity(t *testing.T) {
	file := writeFile(t, "token", "a.b.c")
	pod := Options{Getenv: fakeEnv("AZURE_TENANT_ID", tenant, "AZURE_CLIENT_ID", "pod", "AZURE_FEDERATED_TOKEN_FILE", file, "AZURE_AUTHORITY_HOST", publicAuthority+"/")}
	s := mustParse(t, withAccount(`, "UseWorkloadIdentity": true`), pod).Servers[0]
	if s.ClientID != "pod" || s.AuthStyle != styleFile || s.Assertion.File.Path() != file || s.TokenEndpoint != publicAuthority+"/"+tenant+"/oauth2/v2.0/token" || s.Scope != dicomScope {
		t.Errorf("%+v", s)
	}
	if _, err := Parse([]byte(withAccount(``)), pod); err == nil {
		t.Error("the environment is used without UseWorkloadIdentity")
	}
	pod.Getenv = fakeEnv("AZURE_TENANT_ID", tenant, "AZURE_CLIENT_ID", "pod")
	_, err := Parse([]byte(withAccount(`, "UseWorkloadIdentity": true`)), pod)
	if err == nil || !strings.Contains(err.Error(), `UseWorkloadIdentity: environment variable "AZURE_FEDERATED_TOKEN_FILE" is not set`) || strings.Contains(err.Error(), "\n") {
		t.Errorf("%v", err)
	}
}

// The need for unchunked uploads depends on the archive's host, not on which provider issues the
// tokens.
func TestParse_HealthImagingDisablesChunkedTransfers(t *testing.T) {
	const store = "https://dicom-medical-imaging.eu-west-1.amazonaws.com/datastore/0123456789abcdef0123456789abcdef/"
	const client = `"TokenEndpoint": "https://idp.example/token", "ClientId": "id", "ClientSecret": "a-secret-of-more-than-20-characters"`
	for keys, want := range map[string]string{
		`"Url": "` + store + `", ` + client:                                                                        "false",
		`"Url": "` + store + `", "ChunkedTransfers": true, ` + client:                                              "true",
		`"Url": "https://vpce.example/", "ProviderType": "aws", "Region": "eu-west-1", "UseInstanceProfile": true`: "false",
		`"Url": "https://pacs.example/dicom-medical-imaging.amazonaws.com/", ` + client:                            "unset",
		`"Url": "https://dicom-medical-imaging.eu-west-1.amazonaws.com.evil.example/datastore/", ` + client:        "unset",
	} {
		s, got := mustParse(t, `{"DicomWebOAuth": {"Servers": {"aws": {`+keys+`}}}}`, Options{}).Servers[0], "unset"
		if s.DICOMweb.ChunkedTransfers != nil {
			got = strconv.FormatBool(*s.DICOMweb.ChunkedTransfers)
		}
		if got != want {
			t.Errorf("%s: ChunkedTransfers %s, want %s", keys, got, want)
		}
	}
}

// The Python plugin's template for HealthImaging has a URL of the native API, and AWS keys in the
// place of an OAuth2 client.
func TestParse_OldTemplateForAWS(t *testing.T) {
	const id = "0123456789abcdef0123456789abcdef"
	cfg := mustParse(t, `{"DicomWebOAuth": {"Servers": {"aws": {
		"DicomWebRoot": "https://medical-imaging.us-west-2.amazonaws.com/datastore/`+id+`/imageSet",
		"ProviderType": "aws", "TokenEndpoint": "https://sts.amazonaws.com/", "Region": "us-west-2",
		"ClientId": "AKIAIOSFODNN7EXAMPLE", "ClientSecret": "wJalrXUtnFEMI/K7MDENG", "UseInstanceProfile": false}}}}`, Options{})
	s := cfg.Servers[0]
	secret, err := s.ClientSecret.Load()
	if err != nil || s.URL != "https://dicom-medical-imaging.us-west-2.amazonaws.com/datastore/"+id+"/" ||
		s.Account.AWS.AccessKeyID != "AKIAIOSFODNN7EXAMPLE" || secret.Reveal() != "wJalrXUtnFEMI/K7MDENG" {
		t.Errorf("%+v", s)
	}
	const of = `DicomWebOAuth.Servers "aws": `
	want := []string{
		of + `DicomWebRoot: is an old name; rename it to "Url"`,
		of + `TokenEndpoint: has no effect, because requests to AWS are signed and need no token endpoint; remove it`,
		of + `ClientId: is an old name; rename it to "AccessKeyId"`,
		of + `ClientSecret: is an old name; rename it to "SecretAccessKey"`,
		of + `Url: this URL belongs to HealthImaging's native API, so the DICOMweb URL is used instead; change it to "` + s.URL + `"`,
	}
	if got := warningsOf(cfg); got != strings.Join(want, "\n") {
		t.Errorf("warnings\n%s", got)
	}
	cfg = mustParse(t, `{"DicomWebOAuth": {"Servers": {"aws": {"DicomWebRoot": "`+s.URL+`", "ProviderType": "aws",
		"TokenEndpoint": "https://sts.amazonaws.com/", "Region": "us-west-2", "ClientId": "", "ClientSecret": "", "UseInstanceProfile": true}}}}`, Options{})
	if from := cfg.Servers[0].Account.AWS; !from.UseInstanceProfile || from.AccessKeyID != "" {
		t.Errorf("%+v", from)
	}
}

func TestParse_OldTemplateForGoogle(t *testing.T) {
	wantParseError(t, `{"DicomWebOAuth": {"Servers": {"google": {
		"DicomWebRoot": "https://healthcare.googleapis.com/v1/projects/p/locations/l/datasets/d/dicomStores/s/dicomWeb",
		"ProviderType": "google", "TokenEndpoint": "https://oauth2.googleapis.com/token", "ClientId": "x", "ClientSecret": "y",
		"Scope": "https://www.googleapis.com/auth/cloud-healthcare"}}}}`,
		`DicomWebOAuth.Servers "google": ClientId: Google does not issue tokens`, "key file of the service account")
}

func TestServers_SmartConfigurationLeadsToTheTokenEndpoint(t *testing.T) {
	const document = "https://fhir.example.com/r4/.well-known/smart-configuration"
	text := strings.Replace(withSecretlessClient(`, "ClientSecret": "a-secret-of-more-than-20-characters"`), `"TokenEndpoint": "https://idp.example.com/token"`, `"SmartConfiguration": "`+document+`"`, 1)
	if s := mustParse(t, text, Options{}).Servers[0]; s.Discovery != BySMART || s.TokenEndpoint != document {
		t.Errorf("%+v", s)
	}
	wantParseError(t, strings.Replace(text, document, "https://fhir.example.com/r4", 1),
		`DicomWeb.OAuth.Servers[0] "pacs": SmartConfiguration: found "https://fhir.example.com/r4"`, "use FhirBase instead")
}
