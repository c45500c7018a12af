package config

import (
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// migrateLegacyCloudServer migrates a server that follows one of the Python plugin's cloud
// templates. These templates configure a client with a secret, which neither AWS nor Google
// supports, or a token endpoint that is never used.
func migrateLegacyCloudServer(c *checker, e jsonObject) {
	switch strings.ToLower(valueOr(e.values["ProviderType"], "")) {
	case ProviderManagedIdentity:
		if dropEndpointInDomain(e, "microsoftonline.com") {
			c.warn(e.path.child("TokenEndpoint"), "has no effect, because a managed identity gets its tokens from Azure directly; remove it")
		}
	case ProviderAWS:
		migrateLegacyAWS(c, e)
	case ProviderGoogle:
		migrateLegacyGoogle(c, e)
	}
}

// healthImagingNativeURL matches the URLs of HealthImaging's native API, which is not DICOMweb.
var healthImagingNativeURL = regexp.MustCompile(`^https://(?:runtime-)?medical-imaging\.([a-z0-9-]+)\.amazonaws\.com/datastore/([0-9a-z]{32})(?:/imageSet)?/?$`)

func migrateLegacyAWS(c *checker, e jsonObject) {
	if dropEndpointInDomain(e, "amazonaws.com") {
		c.warn(e.path.child("TokenEndpoint"), "has no effect, because requests to AWS are signed and need no token endpoint; remove it")
	}
	for _, key := range [][2]string{{"ClientId", "AccessKeyId"}, {"ClientSecret", "SecretAccessKey"}, {"ClientSecretFile", "SecretAccessKeyFile"}} {
		if old, replacement := key[0], key[1]; e.values[old] == "" && coerceBool(e.values["UseInstanceProfile"]) == true {
			e.deleteKeys(old) // the template's ${VAR} is unset because the instance profile is used
		} else if e.has(old) && !e.has(replacement) {
			renameLegacyKey(c, e, old, replacement)
		}
	}
	if store := healthImagingNativeURL.FindStringSubmatch(valueOr(e.values["Url"], "")); store != nil {
		replacement := "https://dicom-medical-imaging." + store[1] + ".amazonaws.com/datastore/" + store[2] + "/"
		c.warn(e.path.child("Url"), "this URL belongs to HealthImaging's native API, so the DICOMweb URL is used instead; change it to %q", replacement)
		e.values["Url"] = replacement
	}
}

func migrateLegacyGoogle(c *checker, e jsonObject) {
	dropEndpointInDomain(e, "googleapis.com")
	if client := append([]string{"ClientId"}, clientSecretKeys...); slices.ContainsFunc(client, e.has) {
		e.deleteKeys(client...)
		c.addError(e.path.child("ClientId"), InvalidValue,
			"Google does not issue tokens for a client id and secret; remove both, and set ServiceAccountFile to the key file of the service account")
	}
}

// dropEndpointInDomain removes TokenEndpoint if its host is in the given domain, and reports
// whether it did. Callers pass the domain of a cloud whose kind of login needs no token endpoint.
func dropEndpointInDomain(e jsonObject, domain string) bool {
	u, err := url.Parse(valueOr(e.values["TokenEndpoint"], ""))
	if err != nil || !strings.HasSuffix("."+u.Hostname(), "."+domain) {
		return false
	}
	delete(e.values, "TokenEndpoint")
	return true
}

// googleAccountsPath is the path at which Orthanc's own Google Cloud plugin lists its servers.
const googleAccountsPath = "GoogleCloudPlatform.Accounts"

// googleDefaultBaseURL is the default BaseUrl of Orthanc's Google Cloud plugin.
const googleDefaultBaseURL = "https://healthcare.googleapis.com/v1beta1/"

// googleAccounts returns the accounts of Orthanc's Google Cloud plugin in an orthanc.json, or nil
// if there are none.
func googleAccounts(root map[string]any) map[string]any {
	return objectAt(root, "GoogleCloudPlatform", "Accounts")
}

// addGoogleAccounts adds a server for each account of Orthanc's Google Cloud plugin, so that users
// of that plugin can switch without changing their configuration. A server of the same name in the
// section takes precedence.
func (n normalizer) addGoogleAccounts() {
	accounts, section := googleAccounts(n.root), n.section.values
	servers, isList := section["Servers"].([]any)
	if len(accounts) == 0 || !isList && section["Servers"] != nil || coerceBool(section["Enabled"]) == false || coerceBool(section["Enable"]) == false {
		return
	}
	base := valueOr(objectAt(n.root, "GoogleCloudPlatform")["BaseUrl"], googleDefaultBaseURL)
	n.googleAccountNames = map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(accounts)) {
		switch account := (jsonObject{keyPath{path: googleAccountsPath, server: name}, objectAt(accounts, name)}); {
		case account.values == nil:
			n.addNotAnObject(account.path, accounts[name])
		case slices.ContainsFunc(servers, func(server any) bool { return rawServerName(server) == name }):
			n.warn(account.path, "this server is also in the OAuth section, which takes precedence; remove it here")
		default:
			n.googleAccountNames[name] = true
			servers = append(servers, readGoogleAccount(n.checker, account, base))
			n.warn(account.path, "orthanc-oauth now handles this account; remove Orthanc's Google Cloud plugin, or it will keep overwriting this server and requesting its own tokens")
		}
	}
	section["Servers"] = servers
	if n.serversByName {
		slices.SortFunc(servers, compareServerNames)
	}
}

// readGoogleAccount converts an account into a server object. It ignores unknown keys, as the
// Google Cloud plugin does.
func readGoogleAccount(c *checker, account jsonObject, base string) map[string]any {
	name := func(key string) string {
		value, _ := account.values[key].(string)
		if value == "" {
			c.addError(account.path.child(key), MissingKey, "is missing or empty")
		}
		return value
	}
	server := map[string]any{
		"Url": fmt.Sprintf("%s/projects/%s/locations/%s/datasets/%s/dicomStores/%s/dicomWeb/",
			strings.TrimRight(base, "/"), name("Project"), name("Location"), name("Dataset"), name("DicomStore")),
		"Name": account.path.server, "ProviderType": ProviderGoogle, "HasDelete": true,
	}
	// The first complete set of keys wins, as in the Google Cloud plugin.
	for _, keySet := range [][]string{{"ServiceAccountFile"}, {"AuthorizedUserFile"}, authorizedUserKeys} {
		if !slices.ContainsFunc(keySet, func(key string) bool { return account.values[key] == nil }) {
			for _, key := range keySet {
				server[key] = account.values[key]
			}
			return server
		}
	}
	c.addError(account.path, MissingKey, "one of %s is required, or all of %s", quoteAll([]string{"ServiceAccountFile", "AuthorizedUserFile"}), quoteAll(authorizedUserKeys))
	return server
}
