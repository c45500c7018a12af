package provider

import (
	"slices"
	"strings"

	"orthanc-oauth/internal/util/hint"
)

// credentialKind is what a client authenticates with. Providers send the same refusal for several
// kinds, and advice about a credential that the client does not use would mislead the operator.
// Kinds can be combined into a set.
type credentialKind uint8

const (
	plainSecret   credentialKind = 1 << iota
	signingSecret                // a client secret that only signs assertions
	privateKey
	assertionFile
	tlsCertificate
	otherCredential // that of a cloud account, or none

	anySecret     = plainSecret | signingSecret
	anyCredential = anySecret | privateKey | assertionFile | tlsCertificate | otherCredential
)

func (s AuthStyle) credentialKind() credentialKind {
	switch s {
	case AuthClientSecretJWT:
		return signingSecret
	case AuthPrivateKeyJWT:
		return privateKey
	case AuthAssertionFile:
		return assertionFile
	case AuthTLS:
		return tlsCertificate
	default:
		return plainSecret
	}
}

// substituteHint takes the place of a rule's hint that does not fit the client's credential.
type substituteHint struct {
	replaces string // the clues of those hints, separated by spaces; all hints if empty
	onlyFor  credentialKind
	clue     string // as in hintRule
	hint     hint.Hint
}

// keycloakClientClues identifies Keycloak's refusals of a client that uses the wrong kind of credential.
const keycloakClientClues = "UQNWDTQ PDXYVS7 KCNOJWT"

// substituteHints is never modified. The first entry that fits applies, and the last one always fits.
var substituteHints = []substituteHint{
	{replaces: keycloakClientClues, onlyFor: privateKey, clue: "KCAUKEY", hint: keycloakAuthenticatorHint("Signed JWT")},
	{replaces: keycloakClientClues, onlyFor: signingSecret, clue: "KCAUSEC", hint: keycloakAuthenticatorHint("Signed JWT with Client Secret")},
	{replaces: keycloakClientClues, onlyFor: tlsCertificate, clue: "KCAUTLS", hint: keycloakAuthenticatorHint("X509 Certificate")},
	{replaces: "PRBQEMX", onlyFor: privateKey | signingSecret, clue: "ENCLOCK", hint: hint.New("Entra ID: the assertion has expired or is not valid yet", "check this machine's clock")},
	{replaces: "7AE6GKS N7OAUTH", onlyFor: anyCredential, clue: "NOCAUSE", hint: hint.New("the token request was refused without an OAuth error", "check the credential in this server's settings, and any firewall or gateway in front of the identity provider. A gateway that requires a header of its own must exempt token requests")},

	{onlyFor: privateKey, clue: "BADPKEY", hint: hintPrivateKey},
	{onlyFor: signingSecret, clue: "BADHMAC", hint: hint.New("the identity provider does not accept the assertion that is signed with the client secret", "check the client secret, ClientId, AssertionAudience and the clocks of both machines, and that the client may use client_secret_jwt")},
	{onlyFor: assertionFile, clue: "BADFILE", hint: hint.New("the identity provider does not accept the token in AssertionFile", "check that the file is being renewed, that the provider trusts the token's issuer, subject and audience, and ClientId")},
	{onlyFor: tlsCertificate, clue: "BADCERT", hint: hint.New("the identity provider does not accept this client's certificate", "check that the certificate in CertificateFile is registered for ClientId and has not expired, and that no proxy in between ends the TLS connection")},
	{onlyFor: anyCredential, clue: "BADAUTH", hint: hint.New("the identity provider does not accept this client", "see its message for the reason, and check the credential in this server's settings")},
}

var hintPrivateKey = hint.New("the identity provider does not accept this client's signed assertion", "check that the client's public key or certificate is registered at the provider, then ClientId, KeyId, AssertionAudience and the clocks of both machines. Some providers, such as Epic, need up to an hour to activate a new client or key")

// keycloakAuthenticatorHint returns the hint for a client that needs the given authenticator.
func keycloakAuthenticatorHint(authenticator string) hint.Hint {
	return hint.New("Keycloak: the client has another authenticator, is disabled, or does not exist", "select "+authenticator+
		" under Credentials > Client Authenticator. Then check ClientId, the realm in "+hint.Endpoint+", and that the client is enabled")
}

// hintFor returns the rule's hint if it fits a client with this credential, and a substitute otherwise.
// The credential thus changes only the advice, never the error code or the retries.
func (r *hintRule) hintFor(credential credentialKind) hint.Hint {
	if r.onlyFor == 0 || r.onlyFor&credential != 0 {
		h := r.hint
		h.Code, h.IsForGoogle = r.clue, r.isForGoogle
		return h
	}
	first := slices.IndexFunc(substituteHints, func(s substituteHint) bool {
		replacesThisHint := s.replaces == "" || slices.Contains(strings.Fields(s.replaces), r.clue)
		return replacesThisHint && s.onlyFor&credential != 0
	})
	h, _ := hintOfClue(substituteHints[first].clue)
	return h
}
