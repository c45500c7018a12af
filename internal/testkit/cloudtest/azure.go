package cloudtest

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
)

// serveAzureMetadata fakes the IMDS of a virtual machine (learn.microsoft.com, "How to use managed
// identities for Azure resources on an Azure VM to acquire an access token"). If ArcFile is set, it
// fakes the Arc agent instead ("Authenticate against Azure resources with Azure Arc-enabled
// servers").
func (c *Cloud) serveAzureMetadata(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Metadata") != "true" || r.Header.Get("X-Forwarded-For") != "" {
		writeAzureError(w, r, http.StatusBadRequest, "invalid_request", "Required metadata header not specified")
		return
	}
	switch version := r.URL.Query().Get("api-version"); {
	case c.ArcFile == "" && version == "2018-02-01":
		c.grantAzureToken(w, r, "msi_res_id")
	case c.ArcFile == "" || version != "2020-06-01":
		writeAzureError(w, r, http.StatusBadRequest, "invalid_request", "Invalid api-version")
	case c.ArcKey == "" || r.Header.Get("Authorization") == "Basic "+c.ArcKey:
		c.grantAzureToken(w, r, "msi_res_id")
	default:
		w.Header().Set("WWW-Authenticate", "Basic realm="+c.ArcFile)
		w.WriteHeader(http.StatusUnauthorized)
	}
}

// serveAppService fakes the identity service of App Service and Container Apps
// (learn.microsoft.com, "Use managed identities for App Service and Azure Functions", REST endpoint
// reference).
func (c *Cloud) serveAppService(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.Header.Get("X-IDENTITY-HEADER") != c.IdentityHeader:
		writeAzureError(w, r, http.StatusUnauthorized, "", "")
	case r.URL.Query().Get("api-version") != "2019-08-01":
		writeAzureError(w, r, http.StatusBadRequest, "", "Unsupported api-version")
	default:
		c.grantAzureToken(w, r, "mi_res_id")
	}
}

func writeAzureError(w http.ResponseWriter, r *http.Request, status int, code, description string) {
	if code == "" {
		writeJSON(w, r, status, map[string]any{"statusCode": status, "message": description})
		return
	}
	writeJSON(w, r, status, map[string]any{"error": code, "error_description": description})
}

// grantAzureToken grants a token to the identity that the request names, or else to the
// system-assigned identity.
func (c *Cloud) grantAzureToken(w http.ResponseWriter, r *http.Request, resourceIDParam string) {
	query := r.URL.Query()
	principal, idParam := "", ""
	for _, name := range []string{"client_id", "object_id", resourceIDParam} {
		if query.Get(name) != "" {
			principal, idParam = query.Get(name), name
		}
	}
	if c.ArcFile != "" && c.Assigned == nil {
		principal, idParam = "", "" // An Arc agent without user-assigned identities ignores the requested identity (MSAL for Go, verifyAzureArcUserAssignedIdentity).
	}
	switch {
	case query.Get("resource") == "":
		writeAzureError(w, r, http.StatusBadRequest, "invalid_request", "Required query variable 'resource' is missing")
		return
	case principal != "" && !slices.Contains(c.Assigned, principal):
		writeAzureError(w, r, http.StatusBadRequest, "invalid_request", "Identity not found")
		return
	}
	issued := c.issueToken(cmp.Or(principal, "system"), "", 0)
	fields := map[string]any{
		"access_token": issued.token, "expires_on": strconv.FormatInt(issued.expiresAt.Unix(), 10),
		"resource": query.Get("resource"), "token_type": "Bearer",
	}
	if c.ExpiresOn != "" {
		fields["expires_on"] = issued.expiresAt.UTC().Format(c.ExpiresOn)
	}
	if resourceIDParam == "msi_res_id" { // not App Service
		// expires_in counts "from time of issuance", even for a repeated token.
		fields["expires_in"], fields["refresh_token"] = strconv.Itoa(int(c.tokenLifetime().Seconds())), ""
	}
	if c.ArcFile != "" && principal != "" {
		fields[idParam] = principal // The Arc agent echoes the requested identity (getArcSuccessResponseWithEcho in MSAL's tests).
	}
	writeJSON(w, r, http.StatusOK, fields)
}
