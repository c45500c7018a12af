package idptest

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/hmac"
	"crypto/rsa"
	"crypto/sha256"
	_ "crypto/sha512" // SHA-384
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/big"
	"net/http"
	"strings"
	"time"
)

// jwtBearer is the only assertion type that the provider accepts (RFC 7523, 2.2).
const jwtBearer = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"

// maxAssertionLife is SMART's limit on an assertion's lifetime, the strictest of any provider.
const maxAssertionLife = 5 * time.Minute

// AssertionProfile selects the extra rules for client assertions that one kind of provider
// enforces.
type AssertionProfile int

// The assertion profiles. The zero value has no extra rules.
const (
	_ AssertionProfile = iota
	// SMART follows HL7's SMART App Launch 2.2, "Client Authentication: Asymmetric". It requires
	// kid and the type JWT, and accepts only RS384 and ES384, which are all that a server must
	// support.
	SMART
	// ByIssuer follows RFC 10070, 4: the only valid audience is the published issuer. It also
	// requires the JWT type that Duende IdentityServer requires
	// (StrictClientAssertionAudienceValidation).
	ByIssuer
	// ADFS requires RS256 and x5t, which MSAL for Go 1.10 sends to AD FS but not to Entra ID
	// (accesstokens.Credential.JWT).
	ADFS
)

// assertionHeader holds the JOSE header fields that identify the algorithm, the type and the key.
type assertionHeader struct {
	Alg, Kid, Typ, X5t string
}

// headerRefusalReason returns the reason why the profile refuses a header, or "" if it accepts it.
func (p AssertionProfile) headerRefusalReason(h assertionHeader) string {
	switch {
	case p == SMART && (h.Kid == "" || h.Typ != "JWT" || h.Alg != "RS384" && h.Alg != "ES384"),
		p == ByIssuer && h.Typ != "client-authentication+jwt",
		p == ADFS && (h.Alg != "RS256" || h.X5t == ""):
		return fmt.Sprintf("this provider takes no assertion with %+v", h)
	}
	return ""
}

// assertionClaims are the claims that the provider validates.
type assertionClaims struct {
	Issuer    string `json:"iss"`
	Subject   string `json:"sub"`
	Audience  string `json:"aud"`
	ID        string `json:"jti"`
	IssuedAt  int64  `json:"iat"`
	NotBefore int64  `json:"nbf"`
	Expires   int64  `json:"exp"`
}

// requestURL returns the URL that a request was sent to, in the form that an assertion's audience
// must have.
func requestURL(r *http.Request) string {
	scheme := stringOr(r.URL.Scheme, "http")
	if r.TLS != nil {
		scheme = "https"
	}
	return scheme + "://" + r.Host + r.URL.Path
}

// assertionRefusalReason returns the reason why client c's assertion is refused, or "" if it is valid. It
// is as strict as the strictest real provider. The caller must hold mu.
func (i *IdP) assertionRefusalReason(c *Client, req tokenRequest) string {
	parts := strings.Split(req.assertion, ".")
	if req.form.Get("client_assertion_type") != jwtBearer || len(parts) != 3 {
		return "no JWT assertion"
	}
	var head assertionHeader
	var claims assertionClaims
	signature, err := base64.RawURLEncoding.DecodeString(parts[2])
	if err != nil || !decodeSegment(parts[0], &head) || !decodeSegment(parts[1], &claims) {
		return "the assertion is malformed"
	}
	if reason := i.opts.Profile.headerRefusalReason(head); reason != "" {
		return reason
	}
	if !c.verifySignature(head, parts[0]+"."+parts[1], signature) {
		return "the signature does not verify"
	}
	audience := req.url
	if i.opts.Profile == ByIssuer {
		audience, _ = i.document["issuer"].(string)
	}
	now, replayed := i.now().Unix(), i.assertions[claims.ID]
	i.assertions[claims.ID] = true
	switch {
	case claims.Issuer != c.ID || claims.Subject != c.ID:
		return "iss and sub are not the client"
	case claims.Audience != audience:
		return "aud is " + claims.Audience + " and not " + audience
	case claims.ID == "" || replayed:
		return "jti has been seen"
	case claims.IssuedAt > now || claims.NotBefore > now:
		return "the assertion is of the future"
	case claims.Expires <= now:
		return "the assertion has expired"
	case claims.Expires-min(now, claims.IssuedAt) > int64(maxAssertionLife/time.Second):
		return "the assertion lives for too long"
	}
	return ""
}

func decodeSegment(part string, into any) bool {
	raw, err := base64.RawURLEncoding.DecodeString(part)
	return err == nil && json.Unmarshal(raw, into) == nil
}

// verifySignature reports whether one of the client's keys or secrets verifies a signature (RFC
// 7518, 3). If the client registered its keys with ids and the header has a kid, only the key with
// that id is tried, as in Keycloak (PublicKeysWrapper.getKeyByKidAndAlg).
func (c *Client) verifySignature(head assertionHeader, text string, signature []byte) bool {
	alg := head.Alg
	hash := map[string]crypto.Hash{"256": crypto.SHA256, "384": crypto.SHA384}[strings.TrimLeft(alg, "ERSPH")]
	if hash == 0 {
		return false
	}
	h := hash.New()
	h.Write([]byte(text))
	digest := h.Sum(nil)
	for n, key := range c.Keys {
		if head.Kid != "" && n < len(c.KeyIDs) && head.Kid != c.KeyIDs[n] {
			continue
		}
		switch k := key.(type) {
		case *rsa.PublicKey:
			if strings.HasPrefix(alg, "RS") && rsa.VerifyPKCS1v15(k, hash, digest, signature) == nil ||
				strings.HasPrefix(alg, "PS") && rsa.VerifyPSS(k, hash, digest, signature, nil) == nil {
				return true
			}
		case *ecdsa.PublicKey:
			r, s := new(big.Int).SetBytes(signature[:len(signature)/2]), new(big.Int).SetBytes(signature[len(signature)/2:])
			if strings.HasPrefix(alg, "ES") && k.Curve.Params().BitSize == hash.Size()*8 && ecdsa.Verify(k, digest, r, s) {
				return true
			}
		}
	}
	for _, secret := range c.Secrets {
		mac := hmac.New(sha256.New, []byte(secret))
		mac.Write([]byte(text))
		if alg == "HS256" && hmac.Equal(mac.Sum(nil), signature) {
			return true
		}
	}
	return false
}

// Publish sets the document that the provider serves as its OpenID and SMART configuration. If the
// document is nil, which is the default, these paths return 404.
func (i *IdP) Publish(document map[string]any) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.document = document
}

// DiscoveryRequests returns how often the OpenID or SMART configuration has been requested.
func (i *IdP) DiscoveryRequests() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.discoveryRequests
}

func isDiscoveryPath(path string) bool {
	return strings.HasSuffix(path, "/.well-known/openid-configuration") || strings.HasSuffix(path, "/.well-known/smart-configuration")
}

func (i *IdP) serveDiscovery(w http.ResponseWriter) {
	i.mu.Lock()
	i.discoveryRequests++
	document := i.document
	i.mu.Unlock()
	if document == nil {
		writeJSON(w, http.StatusNotFound, map[string]string{"error": "Not Found"})
		return
	}
	writeJSON(w, http.StatusOK, document)
}
