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

// jwtBearer is the one kind of assertion that is taken (RFC 7523, 2.2).
const jwtBearer = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"

// maxAssertionLife is SMART's, the strictest there is.
const maxAssertionLife = 5 * time.Minute

// Demands are those of a kind of provider that is particular about assertions.
type Demands int

// The particular kinds of providers.
const (
	_ Demands = iota
	// SMART follows HL7's SMART App Launch 2.2, "Client Authentication: Asymmetric": kid and
	// the type JWT are required, and RS384 or ES384 is all that a server must verify.
	SMART
	// ByIssuer follows RFC 10070, 4: the published issuer is the only audience. It demands
	// the type as Duende IdentityServer does (StrictClientAssertionAudienceValidation).
	ByIssuer
	// ADFS takes what MSAL for Go 1.10 sends there, and not to Entra ID: RS256 and x5t
	// (accesstokens.Credential.JWT).
	ADFS
)

// assertionHeader has what leads to the key.
type assertionHeader struct {
	Alg, Kid, Typ, X5t string
}

// checkHeader returns what such a provider has against a header, or "".
func (d Demands) checkHeader(h assertionHeader) string {
	switch {
	case d == SMART && (h.Kid == "" || h.Typ != "JWT" || h.Alg != "RS384" && h.Alg != "ES384"),
		d == ByIssuer && h.Typ != "client-authentication+jwt",
		d == ADFS && (h.Alg != "RS256" || h.X5t == ""):
		return fmt.Sprintf("this provider takes no assertion with %+v", h)
	}
	return ""
}

// assertionClaims are those that have to be right.
type assertionClaims struct {
	Issuer    string `json:"iss"`
	Subject   string `json:"sub"`
	Audience  string `json:"aud"`
	ID        string `json:"jti"`
	IssuedAt  int64  `json:"iat"`
	NotBefore int64  `json:"nbf"`
	Expires   int64  `json:"exp"`
}

// requestURL is the address that a request was sent to, as an assertion has to name it.
func requestURL(r *http.Request) string {
	scheme := stringOr(r.URL.Scheme, "http")
	if r.TLS != nil {
		scheme = "https"
	}
	return scheme + "://" + r.Host + r.URL.Path
}

// verifyAssertion returns why an assertion of client c is not taken, or "". It is as strict as
// the strictest provider. The caller holds mu.
func (i *IdP) verifyAssertion(c *Client, q tokenRequest) string {
	parts := strings.Split(q.assertion, ".")
	if q.form.Get("client_assertion_type") != jwtBearer || len(parts) != 3 {
		return "no JWT assertion"
	}
	var head assertionHeader
	var claims assertionClaims
	signature, err := base64.RawURLEncoding.DecodeString(parts[2])
	if err != nil || !decodeSegment(parts[0], &head) || !decodeSegment(parts[1], &claims) {
		return "the assertion is malformed"
	}
	if reason := i.opts.Demands.checkHeader(head); reason != "" {
		return reason
	}
	if !c.verifySignature(head, parts[0]+"."+parts[1], signature) {
		return "the signature does not verify"
	}
	audience := q.url
	if i.opts.Demands == ByIssuer {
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

// verifySignature checks a signature (RFC 7518, 3) with each of the client's keys. Of keys with
// names only the one that is named counts, as Keycloak has it
// (PublicKeysWrapper.getKeyByKidAndAlg).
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

// Publish sets what the provider says of itself to whoever asks for its OpenID or SMART
// configuration. Before, and after nil, there is none.
func (i *IdP) Publish(document map[string]any) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.document = document
}

// Looks returns how often that was asked for.
func (i *IdP) Looks() int {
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
