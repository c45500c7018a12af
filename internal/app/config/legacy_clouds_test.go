package config

import (
	"strings"
	"testing"
)

// withGooglePlugin returns an orthanc.json for Orthanc's own Google Cloud plugin, in the form that
// its manual shows.
func withGooglePlugin(credentials, more string) string {
	return `{"Plugins": ["."], ` + more + `"GoogleCloudPlatform": {"Accounts": {"my-google": {
		"Project": "hospital", "Location": "europe-west2", "Dataset": "test", "DicomStore": "dicom", ` + credentials + `}}}}`
}

const authorizedUserJSON = `"AuthorizedUserClientId": "x.apps.googleusercontent.com", "AuthorizedUserClientSecret": "canary-secret", "AuthorizedUserRefreshToken": "canary-refresh"`

func TestParse_AccountsOfTheGoogleCloudPlugin(t *testing.T) {
	const url = "https://healthcare.googleapis.com/v1beta1/projects/hospital/locations/europe-west2/datasets/test/dicomStores/dicom/dicomWeb/"
	file := writeFile(t, "user.json", `{"client_id": "x", "client_secret": "y", "refresh_token": "z"}`)
	for _, text := range []string{
		withGooglePlugin(`"AuthorizedUserFile": "`+file+`"`, ``),
		withGooglePlugin(authorizedUserJSON, ``),
		withGooglePlugin(authorizedUserJSON, `"DicomWebOAuth": {}, `),
		withGooglePlugin(authorizedUserJSON, `"DicomWebOAuth": {"Servers": []}, `),
	} {
		cfg := mustParse(t, text, Options{})
		if len(cfg.Servers) != 1 || cfg.Servers[0].Name != "my-google" || cfg.Servers[0].URL != url || cfg.Servers[0].Provider != ProviderGoogle ||
			cfg.Servers[0].Account.File == "" && !cfg.Servers[0].Account.User.IsSet() || !*cfg.Servers[0].DICOMweb.HasDelete {
			t.Errorf("%s: %+v", text, cfg.Servers)
		}
		if got := warningsOf(cfg); !strings.HasPrefix(got, `GoogleCloudPlatform.Accounts "my-google": orthanc-oauth now handles this account; remove Orthanc's Google Cloud plugin`) {
			t.Errorf("warnings %q", got)
		}
	}
}

// If a file has both sections, the servers in this plugin's section take precedence.
func TestParse_OwnServersOverrideGoogleCloudPluginAccounts(t *testing.T) {
	cfg := mustParse(t, withGooglePlugin(authorizedUserJSON, `"DicomWebOAuth": {"Servers": {"pacs": {`+minimalServer+`}, "my-google": {"Enabled": false, "Url": "https://x.example"}}}, `), Options{})
	if len(cfg.Servers) != 1 || !strings.Contains(warningsOf(cfg), "section, which takes precedence") {
		t.Errorf("%+v, %s", cfg.Servers, warningsOf(cfg))
	}
	cfg = mustParse(t, withGooglePlugin(authorizedUserJSON, `"DicomWebOAuth": {"Servers": [{"Name": "pacs", `+minimalServer+`}]}, `), Options{})
	if len(cfg.Servers) != 2 {
		t.Errorf("%+v", cfg.Servers)
	}
	if cfg = mustParse(t, withGooglePlugin(authorizedUserJSON, `"DicomWebOAuth": {"Enabled": false}, `), Options{}); cfg.IdleReason == "" {
		t.Error("a disabled section is not idle")
	}
}

func TestParse_WrongAccountsOfTheGoogleCloudPlugin(t *testing.T) {
	const at = `GoogleCloudPlatform.Accounts "my-google": `
	for text, want := range map[string]string{
		withGooglePlugin(`"ServiceAccountFile": "/none"`, ``):                                                                at + `ServiceAccountFile: file "/none": no such file or directory`,
		withGooglePlugin(`"AuthorizedUserClientId": "x"`, ``):                                                                at + `one of "ServiceAccountFile", "AuthorizedUserFile" is required, or all of "AuthorizedUserClientId", "AuthorizedUserClientSecret", "AuthorizedUserRefreshToken"`,
		strings.Replace(withGooglePlugin(authorizedUserJSON, ``), `"hospital"`, `""`, 1):                                     at + `Project: is missing or empty`,
		strings.Replace(withGooglePlugin(authorizedUserJSON, ``), `canary-refresh`, ``, 1):                                   at + `AuthorizedUserRefreshToken: is empty; enter a value, or check that its ${VAR} is set`,
		strings.Replace(withGooglePlugin(authorizedUserJSON, ``), `"my-google": {`, `"my-google": {"Name": 1}, "x/y": {`, 1): ``,
	} {
		if _, err := Parse([]byte(text), Options{}); err == nil || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "canary") {
			t.Errorf("got\n%v\nwant\n%s", err, want)
		}
	}
}
