package config

import (
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// oldClouds reads servers as the Python plugin's templates for clouds have them: as
// clients with a secret, which neither AWS nor Google knows, or with an endpoint that
// nobody asks.
func oldClouds(c *checker, e element) {
	switch strings.ToLower(valueOr(e.object["ProviderType"], "")) {
	case ManagedIdentities:
		if dropEndpoint(e, "microsoftonline.com") {
			c.warn(e.at.at("TokenEndpoint"), "has no effect: Azure gives this machine its tokens; remove it")
		}
	case AWSSessions:
		oldAWS(c, e)
	case GoogleAccounts:
		oldGoogle(c, e)
	}
}

// otherAPI is an address of HealthImaging's that is not DICOMweb.
var otherAPI = regexp.MustCompile(`^https://(?:runtime-)?medical-imaging\.([a-z0-9-]+)\.amazonaws\.com/datastore/([0-9a-z]{32})(?:/imageSet)?/?$`)

func oldAWS(c *checker, e element) {
	if dropEndpoint(e, "amazonaws.com") {
		c.warn(e.at.at("TokenEndpoint"), "has no effect: requests to AWS are signed; remove it")
	}
	for _, key := range [][2]string{{"ClientId", "AccessKeyId"}, {"ClientSecret", "SecretAccessKey"}, {"ClientSecretFile", "SecretAccessKeyFile"}} {
		if old, now := key[0], key[1]; e.object[old] == "" && asSwitch(e.object["UseInstanceProfile"]) == true {
			e.drop(old) // ${VAR} of a template that is not in use
		} else if e.has(old) && !e.has(now) {
			rename(c, e, old, now)
		}
	}
	if store := otherAPI.FindStringSubmatch(valueOr(e.object["Url"], "")); store != nil {
		now := "https://dicom-medical-imaging." + store[1] + ".amazonaws.com/datastore/" + store[2] + "/"
		c.warn(e.at.at("Url"), "is that of another API of HealthImaging; using that of DICOMweb, write %q", now)
		e.object["Url"] = now
	}
}

func oldGoogle(c *checker, e element) {
	dropEndpoint(e, "googleapis.com")
	if client := append([]string{"ClientId"}, secretKeys...); slices.ContainsFunc(client, e.has) {
		e.drop(client...)
		c.refuse(e.at.at("ClientId"), InvalidValue,
			"Google gives no token for a client id and secret; remove both, and set ServiceAccountFile to the key file of the service account")
	}
}

// dropEndpoint removes a token endpoint at a cloud that has none for this, and reports
// whether there was one.
func dropEndpoint(e element, domain string) bool {
	u, err := url.Parse(valueOr(e.object["TokenEndpoint"], ""))
	if err != nil || !strings.HasSuffix("."+u.Hostname(), "."+domain) {
		return false
	}
	delete(e.object, "TokenEndpoint")
	return true
}

// accountsBase is where Orthanc's own Google Cloud plugin has its servers.
const accountsBase = "GoogleCloudPlatform.Accounts"

// googleBase is what that plugin asks unless told.
const googleBase = "https://healthcare.googleapis.com/v1beta1/"

// googleAccounts returns the accounts of that plugin in an orthanc.json, none where there
// is nothing of it.
func googleAccounts(root map[string]any) map[string]any {
	return objectAt(root, "GoogleCloudPlatform", "Accounts")
}

// addAccounts makes servers of them, so that who comes from that plugin changes nothing.
// A server of the section's own counts more.
func (w walker) addAccounts() {
	accounts, section := googleAccounts(w.root), w.section.object
	servers, isList := section["Servers"].([]any)
	if len(accounts) == 0 || !isList && section["Servers"] != nil || asSwitch(section["Enabled"]) == false || asSwitch(section["Enable"]) == false {
		return
	}
	base := valueOr(objectAt(w.root, "GoogleCloudPlatform")["BaseUrl"], googleBase)
	w.accounts = map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(accounts)) {
		switch account := (element{place{path: accountsBase, server: name}, objectAt(accounts, name)}); {
		case account.object == nil:
			w.invalid(account.at, anySecret.describe(accounts[name]), "an object")
		case slices.ContainsFunc(servers, func(server any) bool { return nameOf(server) == name }):
			w.warn(account.at, "is also configured in this plugin's section, which takes precedence; remove it here")
		default:
			w.accounts[name] = true
			servers = append(servers, readGoogleAccount(w.checker, account, base))
			w.warn(account.at, "is served by orthanc-oauth; remove Orthanc's Google Cloud plugin, which would go on replacing this server by one of its own, with tokens that are not shared")
		}
	}
	section["Servers"] = servers
	if w.byName {
		slices.SortFunc(servers, compareNames)
	}
}

// readGoogleAccount returns the server of an account. What it does not know, that plugin
// does not know either.
func readGoogleAccount(c *checker, account element, base string) map[string]any {
	name := func(key string) string {
		value, _ := account.object[key].(string)
		if value == "" {
			c.refuse(account.at.at(key), MissingKey, "is missing or empty")
		}
		return value
	}
	server := map[string]any{
		"Url": fmt.Sprintf("%s/projects/%s/locations/%s/datasets/%s/dicomStores/%s/dicomWeb/",
			strings.TrimRight(base, "/"), name("Project"), name("Location"), name("Dataset"), name("DicomStore")),
		"Name": account.at.server, "ProviderType": GoogleAccounts, "HasDelete": true,
	}
	for _, way := range [][]string{{"ServiceAccountFile"}, {"AuthorizedUserFile"}, userKeys} { // the first counts, as there
		if !slices.ContainsFunc(way, func(key string) bool { return account.object[key] == nil }) {
			for _, key := range way {
				server[key] = account.object[key]
			}
			return server
		}
	}
	c.refuse(account.at, MissingKey, "one of %s is required, or all of %s", quoteAll([]string{"ServiceAccountFile", "AuthorizedUserFile"}), quoteAll(userKeys))
	return server
}
