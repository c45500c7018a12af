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
func readTenant(c *checker, e element, s *Server) {
	tenant, given := e.text("TenantId")
	authority, elsewhere := e.text("AuthorityHost")
	if endpoint, told := e.object["TokenEndpoint"].(string); told {
		sameTenant(c, e, endpoint, tenant)
		return
	}
	if !given && !elsewhere {
		return
	}
	if s.Provider != "auto" && s.Provider != "azure" {
		c.refuse(e.at.at("TenantId"), InvalidValue, "is of no use with ProviderType %q; remove one of the two", s.Provider)
	}
	if authority == "" {
		warnGovernment(c, e.at.at("AuthorityHost"), s.URL, "https://login.microsoftonline.us")
	}
	host, ok := endpointURL(cmp.Or(authority, publicAuthority))
	e.object["TokenEndpoint"] = publicAuthority // one error is enough
	s.Provider = "azure"
	switch {
	case !c.require(e.at.at("TenantId"), tenant):
	case !isTenant(tenant):
		c.invalid(e.at.at("TenantId"), brief(tenant), "the tenant's id (a GUID, Directory ID in the portal) or one of its domains, such as hospital.onmicrosoft.com")
	case !ok || host.RawQuery != "" || strings.Trim(host.Path, "/") != "":
		c.invalid(e.at.at("AuthorityHost"), showURL(authority), "an absolute https URL without path, such as https://login.microsoftonline.us")
	case host.Hostname() != "login.microsoftonline.com" && s.Scope == "":
		c.refuse(e.at.at("Scope"), MissingKey, "is missing; with AuthorityHost it has to name that cloud's DICOM service, and end in \"/.default\"")
	default:
		e.object["TokenEndpoint"] = strings.TrimRight(host.String(), "/") + "/" + tenant + "/oauth2/v2.0/token"
	}
	s.Scope = cmp.Or(s.Scope, dicomScope)
}

// warnGovernment warns of a key that is left at the public cloud's default for an archive in
// Azure Government.
func warnGovernment(c *checker, at place, archive, want string) {
	if u, err := url.Parse(strings.ToLower(archive)); err == nil && strings.HasSuffix(u.Hostname(), ".azurehealthcareapis.us") {
		c.warn(at, "is not set, so that of the public cloud is used, but Url is in Azure Government; set it to %s", want)
	}
}

// sameTenant lets both keys stand, as files from the Python plugin have them, unless they
// are about different tenants. A domain and an id may be one tenant.
func sameTenant(c *checker, e element, endpoint, tenant string) {
	u, err := url.Parse(endpoint)
	if err != nil || !isGUID.MatchString(tenant) {
		return
	}
	other, _, _ := strings.Cut(strings.TrimPrefix(u.Path, "/"), "/")
	if isGUID.MatchString(other) && !strings.EqualFold(other, tenant) {
		c.refuse(e.at.at("TenantId"), InvalidValue, "is another tenant than that of TokenEndpoint; remove one of the two")
	}
}

var isGUID = regexp.MustCompile(`^(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// isTenant tells a tenant from "common" and the like, which are for people who sign in.
func isTenant(s string) bool {
	return isGUID.MatchString(s) || isHost(s) && strings.Contains(strings.Trim(s, "."), ".")
}

// endpointURL parses a URL that secrets may be sent to.
func endpointURL(text string) (*url.URL, bool) {
	u, ok := baseURL(text)
	return u, ok && (u.Scheme == "https" || netutil.IsLoopback(u.Hostname()))
}

// readWorkload takes what Azure's webhook puts into the environment of a pod, where
// UseWorkloadIdentity asks for it, and reports whether all of it was there. Keys that are
// given count more.
func readWorkload(c *checker, e element) (complete bool) {
	kind := e.object["ProviderType"]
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
			e.object[key] = value
		} else if key != "AuthorityHost" {
			complete = false
			c.refuse(e.at.at("UseWorkloadIdentity"), MissingVariable,
				"environment variable %q is not set; the pod needs the label azure.workload.identity/use and a service account with the client id, or set %s", name, key)
		}
	}
	return complete
}
