package cloudtest

import (
	"crypto"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"time"
)

// Account is a service account that Google knows.
type Account struct {
	KeyID string
	Key   *rsa.PublicKey
}

// serveComputeMetadata fakes the metadata server of Compute Engine. It repeats a token until four
// minutes before its expiry (golang.org/x/oauth2/google, ComputeTokenSource).
func (c *Cloud) serveComputeMetadata(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Metadata-Flavor", "Google")
	w.Header().Set("Server", "Metadata Server for VM")
	account := r.PathValue("account")
	_, known := c.Accounts[account]
	switch {
	case r.Header.Get("Metadata-Flavor") != "Google" || r.Header.Get("X-Forwarded-For") != "":
		http.Error(w, "<html>Missing Metadata-Flavor:Google header.</html>", http.StatusForbidden)
	case account != "default" && !known:
		http.Error(w, "<html>The requested URL was not found on this server.</html>", http.StatusNotFound)
	default:
		issued := c.issueToken(account, "", 4*time.Minute)
		writeJSON(w, r, http.StatusOK, map[string]any{"access_token": issued.token, "expires_in": issued.secondsLeft(), "token_type": "Bearer"})
	}
}

func writeOAuthError(w http.ResponseWriter, r *http.Request, code, description string) {
	writeJSON(w, r, http.StatusBadRequest, map[string]any{"error": code, "error_description": description})
}

// serveGoogleToken fakes https://oauth2.googleapis.com/token. It supports the two grants that
// golang.org/x/oauth2 sends there: a JWT assertion (jwt/jwt.go) and a refresh token. The error
// texts could not be checked against that library, which does not contain them.
func (c *Cloud) serveGoogleToken(w http.ResponseWriter, r *http.Request) {
	principal, scope := "user", impersonationScope
	switch r.PostFormValue("grant_type") {
	case "urn:ietf:params:oauth:grant-type:jwt-bearer":
		var problem string
		if principal, scope, problem = c.verifyAssertion(r); problem != "" {
			writeOAuthError(w, r, "invalid_grant", problem)
			return
		}
	case "refresh_token":
		if r.PostFormValue("client_id") == "" || r.PostFormValue("client_secret") == "" {
			writeOAuthError(w, r, "invalid_request", "Could not determine client ID from request.")
			return
		}
		if r.PostFormValue("refresh_token") != c.RefreshToken {
			writeOAuthError(w, r, "invalid_grant", "Token has been expired or revoked.")
			return
		}
	default:
		writeOAuthError(w, r, "unsupported_grant_type", "Invalid grant_type: "+r.PostFormValue("grant_type"))
		return
	}
	issued := c.issueToken(principal, scope, neverRepeat)
	writeJSON(w, r, http.StatusOK, map[string]any{"access_token": issued.token, "expires_in": issued.secondsLeft() - 1, "token_type": "Bearer"})
}

// verifyAssertion returns the account and the scope of the request's JWT assertion, or Google's
// error description if it is invalid.
func (c *Cloud) verifyAssertion(r *http.Request) (account, scope, problem string) {
	signingInput, signature, _ := strings.CutLast(r.PostFormValue("assertion"), ".")
	header, encodedClaims, _ := strings.Cut(signingInput, ".")
	var h struct{ Alg, Kid string }
	var claims struct {
		Iss, Scope, Aud string
		Iat, Exp        int64
	}
	if decodeJWTPart(header, &h) != nil || decodeJWTPart(encodedClaims, &claims) != nil || h.Alg != "RS256" {
		return "", "", "Bad Request"
	}
	known, ok := c.Accounts[claims.Iss]
	if !ok {
		return "", "", "Invalid grant: account not found"
	}
	digest := sha256.Sum256([]byte(signingInput))
	raw, _ := base64.RawURLEncoding.DecodeString(signature) // invalid base64 fails the verification below
	if h.Kid != known.KeyID || rsa.VerifyPKCS1v15(known.Key, crypto.SHA256, digest[:], raw) != nil {
		return "", "", "Invalid JWT Signature."
	}
	const skew = 5 * 60
	now := time.Now().Unix()
	if claims.Iat > now+skew || claims.Exp < now || claims.Exp-claims.Iat > 3600 {
		return "", "", "Invalid JWT: Token must be a short-lived token (60 minutes) and in a reasonable timeframe. Check your iat and exp values in the JWT claim."
	}
	if !strings.HasSuffix(claims.Aud, "/token") || claims.Scope == "" {
		return "", "", "Invalid JWT: audience or scope"
	}
	return claims.Iss, claims.Scope, ""
}

func decodeJWTPart(part string, into any) error {
	b, err := base64.RawURLEncoding.DecodeString(part)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, into)
}

// serveTokenExchange fakes https://sts.googleapis.com/v1/token, with the fields that
// golang.org/x/oauth2 sends (google/internal/stsexchange).
func (c *Cloud) serveTokenExchange(w http.ResponseWriter, r *http.Request) {
	for name, want := range map[string]string{
		"grant_type":           "urn:ietf:params:oauth:grant-type:token-exchange",
		"requested_token_type": "urn:ietf:params:oauth:token-type:access_token",
	} {
		if r.PostFormValue(name) != want {
			writeOAuthError(w, r, "invalid_request", "Invalid value for \""+name+"\".")
			return
		}
	}
	switch {
	case !strings.HasPrefix(r.PostFormValue("audience"), "//iam.googleapis.com/projects/"):
		writeOAuthError(w, r, "invalid_request", "Invalid value for \"audience\".")
	case r.PostFormValue("subject_token") != c.Subject || r.PostFormValue("scope") == "":
		writeOAuthError(w, r, "invalid_grant", "The audience in ID Token [x] does not match the expected audience y.")
	default:
		issued := c.issueToken("pool", r.PostFormValue("scope"), neverRepeat)
		writeJSON(w, r, http.StatusOK, map[string]any{
			"access_token": issued.token, "expires_in": issued.secondsLeft(), "token_type": "Bearer",
			"issued_token_type": "urn:ietf:params:oauth:token-type:access_token",
		})
	}
}

// impersonationScope is the scope that a token needs to impersonate a service account (REST
// reference of IAM Service Account Credentials, projects.serviceAccounts.generateAccessToken).
// Every gcloud user's token has it.
const impersonationScope = "https://www.googleapis.com/auth/cloud-platform"

// serveImpersonation fakes generateAccessToken of https://iamcredentials.googleapis.com.
func (c *Cloud) serveImpersonation(w http.ResponseWriter, r *http.Request) {
	account, hasSuffix := strings.CutSuffix(r.PathValue("account"), ":generateAccessToken")
	var request struct {
		Scope    []string
		Lifetime string
	}
	body, _ := io.ReadAll(io.LimitReader(r.Body, 1<<16)) // a partial body fails to parse below
	_, known := c.Accounts[account]
	switch {
	case !hasSuffix || json.Unmarshal(body, &request) != nil || len(request.Scope) == 0 || !strings.HasSuffix(request.Lifetime, "s"):
		writeAPIError(w, r, http.StatusBadRequest, "INVALID_ARGUMENT", "Request contains an invalid argument.")
	case !c.hasImpersonationScope(r.Header.Get("Authorization")):
		writeAPIError(w, r, http.StatusUnauthorized, "UNAUTHENTICATED", "Request had invalid authentication credentials.")
	case !known:
		writeAPIError(w, r, http.StatusForbidden, "PERMISSION_DENIED", "Permission 'iam.serviceAccounts.getAccessToken' denied on resource (or it may not exist).")
	default:
		issued := c.issueToken(account, strings.Join(request.Scope, " "), neverRepeat)
		writeJSON(w, r, http.StatusOK, map[string]any{"accessToken": issued.token, "expireTime": issued.expiresAt.UTC().Format(time.RFC3339)})
	}
}

func (c *Cloud) hasImpersonationScope(authorization string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, issued := range c.granted {
		if authorization == "Bearer "+issued.token {
			return strings.Contains(issued.scope, impersonationScope)
		}
	}
	return false
}

func writeAPIError(w http.ResponseWriter, r *http.Request, status int, name, message string) {
	writeJSON(w, r, status, map[string]any{"error": map[string]any{"code": status, "message": message, "status": name}})
}
