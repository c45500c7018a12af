package cloudtest

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
)

// metadata is IMDS of a virtual machine (learn.microsoft.com, "How to use managed identities for
// Azure resources on an Azure VM to acquire an access token") or, by its version, the agent of
// Arc ("Authenticate against Azure resources with Azure Arc-enabled servers").
func (c *Cloud) metadata(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Metadata") != "true" || r.Header.Get("X-Forwarded-For") != "" {
		azureRefusal(w, r, http.StatusBadRequest, "invalid_request", "Required metadata header not specified")
		return
	}
	switch version := r.URL.Query().Get("api-version"); {
	case c.ArcFile == "" && version == "2018-02-01":
		c.identity(w, r, "msi_res_id")
	case c.ArcFile == "" || version != "2020-06-01":
		azureRefusal(w, r, http.StatusBadRequest, "invalid_request", "Invalid api-version")
	case c.ArcKey == "" || r.Header.Get("Authorization") == "Basic "+c.ArcKey:
		c.identity(w, r, "msi_res_id")
	default:
		w.Header().Set("WWW-Authenticate", "Basic realm="+c.ArcFile)
		w.WriteHeader(http.StatusUnauthorized)
	}
}

// appService is also that of Container Apps (learn.microsoft.com, "Use managed identities for
// App Service and Azure Functions", REST endpoint reference).
func (c *Cloud) appService(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.Header.Get("X-IDENTITY-HEADER") != c.IdentityHeader:
		azureRefusal(w, r, http.StatusUnauthorized, "", "")
	case r.URL.Query().Get("api-version") != "2019-08-01":
		azureRefusal(w, r, http.StatusBadRequest, "", "Unsupported api-version")
	default:
		c.identity(w, r, "mi_res_id")
	}
}

func azureRefusal(w http.ResponseWriter, r *http.Request, status int, code, description string) {
	if code == "" {
		answer(w, r, status, map[string]any{"statusCode": status, "message": description})
		return
	}
	answer(w, r, status, map[string]any{"error": code, "error_description": description})
}

// identity grants a token to the identity that is named, or to the machine's own.
func (c *Cloud) identity(w http.ResponseWriter, r *http.Request, byResource string) {
	query := r.URL.Query()
	who, by := "", ""
	for _, name := range []string{"client_id", "object_id", byResource} {
		if query.Get(name) != "" {
			who, by = query.Get(name), name
		}
	}
	if c.ArcFile != "" && c.Assigned == nil {
		who, by = "", "" // an agent that does not know such identities: see MSAL for Go, verifyAzureArcUserAssignedIdentity
	}
	switch {
	case query.Get("resource") == "":
		azureRefusal(w, r, http.StatusBadRequest, "invalid_request", "Required query variable 'resource' is missing")
		return
	case who != "" && !slices.Contains(c.Assigned, who):
		azureRefusal(w, r, http.StatusBadRequest, "invalid_request", "Identity not found")
		return
	}
	g := c.grant(cmp.Or(who, "system"), "", 0)
	fields := map[string]any{
		"access_token": g.token, "expires_on": strconv.FormatInt(g.end.Unix(), 10),
		"resource": query.Get("resource"), "token_type": "Bearer",
	}
	if c.ExpiresOn != "" {
		fields["expires_on"] = g.end.UTC().Format(c.ExpiresOn)
	}
	if byResource == "msi_res_id" { // not App Service
		// Of a token that is repeated too it is "from time of issuance".
		fields["expires_in"], fields["refresh_token"] = strconv.Itoa(int(c.life().Seconds())), ""
	}
	if c.ArcFile != "" && who != "" {
		fields[by] = who // getArcSuccessResponseWithEcho in MSAL's tests
	}
	answer(w, r, http.StatusOK, fields)
}
