package config

import (
	"cmp"
	"net/url"
	"regexp"
	"strings"

	"orthanc-oauth/internal/netx/netutil"
)

const (
	dicomScope      = "https://dicom.healthcareapis.azure.com/.default"
	publicAuthority = "https://login.microsoftonline.com"
)

// readTenant writes the token endpoint that a tenant has, and the scope of Azure's DICOM
// service where none is told.
func readTenant(c *checker, e jsonObject, s *Server) {
	tenant, given := e.takeString("TenantId")
	authority, hasAuthority := e.takeString("AuthorityHost")
	if endpoint, hasEndpoint := e.values["TokenEndpoint"].(string); hasEndpoint {
		checkSameTenant(c, e, endpoint, tenant)
		return
	}
	if !given && !hasAuthority {
		return
	}
	if s.Provider != "auto" && s.Provider != "azure" {
		c.addError(e.path.child("TenantId"), InvalidValue, "is of no use with ProviderType %q; remove one of the two", s.Provider)
	}
	if authority == "" {
		warnAzureGovernment(c, e.path.child("AuthorityHost"), s.URL, "https://login.microsoftonline.us")
	}
	host, ok := parseEndpointURL(cmp.Or(authority, publicAuthority))
	e.values["TokenEndpoint"] = publicAuthority // one error is enough
	s.Provider = "azure"
	switch {
	case !c.requireNonEmpty(e.path.child("TenantId"), tenant):
	case !isTenant(tenant):
		c.addInvalidValue(e.path.child("TenantId"), quoteTruncated(tenant), "the tenant's id (a GUID, Directory ID in the portal) or one of its domains, such as hospital.onmicrosoft.com")
	case !ok || host.RawQuery != "" || strings.Trim(host.Path, "/") != "":
		c.addInvalidValue(e.path.child("AuthorityHost"), quoteRedactedURL(authority), "an absolute https URL without path, such as https://login.microsoftonline.us")
	case host.Hostname() != "login.microsoftonline.com" && s.Scope == "":
		c.addError(e.path.child("Scope"), MissingKey, "is missing; with AuthorityHost it has to name that cloud's DICOM service, and end in \"/.default\"")
	default:
		e.values["TokenEndpoint"] = strings.TrimRight(host.String(), "/") + "/" + tenant + "/oauth2/v2.0/token"
	}
	s.Scope = cmp.Or(s.Scope, dicomScope)
}

// warnAzureGovernment warns of a key that is left at the public cloud's default for an archive in
// Azure Government.
func warnAzureGovernment(c *checker, at keyPath, archive, want string) {
	if u, err := url.Parse(strings.ToLower(archive)); err == nil && strings.HasSuffix(u.Hostname(), ".azurehealthcareapis.us") {
		c.warn(at, "is not set, so that of the public cloud is used, but Url is in Azure Government; set it to %s", want)
	}
}

// checkSameTenant lets both keys stand, as files from the Python plugin have them, unless they
// are about different tenants. A domain and an id may be one tenant.
func checkSameTenant(c *checker, e jsonObject, endpoint, tenant string) {
	u, err := url.Parse(endpoint)
	if err != nil || !guidPattern.MatchString(tenant) {
		return
	}
	other, _, _ := strings.Cut(strings.TrimPrefix(u.Path, "/"), "/")
	if guidPattern.MatchString(other) && !strings.EqualFold(other, tenant) {
		c.addError(e.path.child("TenantId"), InvalidValue, "is another tenant than that of TokenEndpoint; remove one of the two")
	}
}

var guidPattern = regexp.MustCompile(`^(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// isTenant tells a tenant from "common" and the like, which are for people who sign in.
func isTenant(s string) bool {
	return guidPattern.MatchString(s) || isHost(s) && strings.Contains(strings.Trim(s, "."), ".")
}

// parseEndpointURL parses a URL that secrets may be sent to.
func parseEndpointURL(text string) (*url.URL, bool) {
	u, ok := parseHTTPURL(text)
	return u, ok && (u.Scheme == "https" || netutil.IsLoopback(u.Hostname()))
}

// readWorkloadIdentity takes what Azure's webhook puts into the environment of a pod, where
// UseWorkloadIdentity asks for it, and reports whether all of it was there. Keys that are
// given count more.
func readWorkloadIdentity(c *checker, e jsonObject) (complete bool) {
	kind := e.values["ProviderType"]
	if kind != "auto" && kind != "azure" || e.take("UseWorkloadIdentity") != true {
		return true
	}
	complete = true
	for _, from := range [][2]string{
		{"TenantId", "AZURE_TENANT_ID"},
		{"ClientId", "AZURE_CLIENT_ID"},
		{"AssertionFile", "AZURE_FEDERATED_TOKEN_FILE"},
		{"AuthorityHost", "AZURE_AUTHORITY_HOST"},
	} {
		key, name := from[0], from[1]
		if e.has(key) {
			continue
		}
		if value, _ := c.opts.Getenv(name); value != "" {
			e.values[key] = value
		} else if key != "AuthorityHost" {
			complete = false
			c.addError(e.path.child("UseWorkloadIdentity"), MissingVariable,
				"environment variable %q is not set; the pod needs the label azure.workload.identity/use and a service account with the client id, or set %s", name, key)
		}
	}
	return complete
}
