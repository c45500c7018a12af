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

// readTenant derives TokenEndpoint from an Entra ID tenant, unless an endpoint is configured. If it
// derives the endpoint and Scope is empty, it also sets Scope to that of Azure's DICOM service.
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
		c.addError(e.path.child("TenantId"), InvalidValue, "cannot be used with ProviderType %q; remove one of the two settings", s.Provider)
	}
	if authority == "" {
		warnIfAzureGovernment(c, e.path.child("AuthorityHost"), s.URL, "https://login.microsoftonline.us")
	}
	host, ok := parseHTTPURL(cmp.Or(authority, publicAuthority))
	ok = ok && (host.Scheme == "https" || netutil.IsLoopback(host.Hostname()))
	e.values["TokenEndpoint"] = publicAuthority // a placeholder that avoids a second error about a missing endpoint
	s.Provider = "azure"
	switch {
	case !c.requireNonEmpty(e.path.child("TenantId"), tenant):
	case !isTenant(tenant):
		c.addInvalidValue(e.path.child("TenantId"), quoteTruncated(tenant), "the tenant's id (a GUID, Directory ID in the portal) or one of its domains, such as hospital.onmicrosoft.com")
	case !ok || host.RawQuery != "" || strings.Trim(host.Path, "/") != "":
		c.addInvalidValue(e.path.child("AuthorityHost"), quoteRedactedURL(authority), "an absolute https URL without path, such as https://login.microsoftonline.us")
	case host.Hostname() != "login.microsoftonline.com" && s.Scope == "":
		c.addError(e.path.child("Scope"), MissingKey, "is missing; with AuthorityHost, set it to the scope of that cloud's DICOM service, which ends in \"/.default\"")
	default:
		e.values["TokenEndpoint"] = strings.TrimRight(host.String(), "/") + "/" + tenant + "/oauth2/v2.0/token"
	}
	s.Scope = cmp.Or(s.Scope, dicomScope)
}

// warnIfAzureGovernment warns about an unset key if the archive is in Azure Government, where the
// key's default is wrong. The warning recommends the value want.
func warnIfAzureGovernment(c *checker, at keyPath, archive, want string) {
	if u, err := url.Parse(strings.ToLower(archive)); err == nil && strings.HasSuffix(u.Hostname(), ".azurehealthcareapis.us") {
		c.warn(at, "is not set, so the default for Azure's public cloud is used, but Url is in Azure Government; set it to %s", want)
	}
}

// checkSameTenant records an error if TokenEndpoint and TenantId name different tenants. Having
// both keys is allowed, because files written for the Python plugin have both. Only GUIDs are
// compared, since a domain and a GUID may name the same tenant.
func checkSameTenant(c *checker, e jsonObject, endpoint, tenant string) {
	u, err := url.Parse(endpoint)
	if err != nil || !guidPattern.MatchString(tenant) {
		return
	}
	other, _, _ := strings.Cut(strings.TrimPrefix(u.Path, "/"), "/")
	if guidPattern.MatchString(other) && !strings.EqualFold(other, tenant) {
		c.addError(e.path.child("TenantId"), InvalidValue, "differs from the tenant in TokenEndpoint; remove one of the two settings")
	}
}

var guidPattern = regexp.MustCompile(`^(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// isTenant reports whether s is the GUID or a domain of a tenant. Aliases such as "common" are not
// tenants; they are for interactive sign-in.
func isTenant(s string) bool {
	return guidPattern.MatchString(s) || isHost(s) && strings.Contains(strings.Trim(s, "."), ".")
}

// fillFromWorkloadIdentity implements UseWorkloadIdentity: it fills in settings from the environment
// variables that Azure's webhook injects into a pod. Explicit settings take precedence. It returns
// false if a required variable is missing.
func fillFromWorkloadIdentity(c *checker, e jsonObject) (complete bool) {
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
				"environment variable %q is not set; give the pod the label azure.workload.identity/use and a service account that is annotated with the client id, or set %s", name, key)
		}
	}
	return complete
}
