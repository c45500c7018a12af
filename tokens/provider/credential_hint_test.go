package provider

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// unusedCredentials matches, for each style, the credentials that a client with this style does not have.
var unusedCredentials = map[AuthStyle]*regexp.Regexp{
	AuthPost:            regexp.MustCompile(`(?i)private key|public key|KeyId|certificate (has|in|to)|AssertionFile|AssertionAudience`),
	AuthClientSecretJWT: regexp.MustCompile(`(?i)private key|public key|KeyId|certificate (has|in|to)|AssertionFile`),
	AuthPrivateKeyJWT:   regexp.MustCompile(`(?i)secret|AssertionFile|CertificateFile`),
	AuthAssertionFile:   regexp.MustCompile(`(?i)secret|private key|public key|KeyId|CertificateFile|AssertionAudience`),
	AuthTLS:             regexp.MustCompile(`(?i)secret|private key|public key|KeyId|signed assertion|AssertionFile|AssertionAudience`),
}

// knownResponse is a response from one of the tables of refusals.
type knownResponse struct {
	name, endpoint, body string
	status               int
}

func knownResponses() (all []knownResponse) {
	for _, r := range refusalCases {
		all = append(all, knownResponse{name: r.name, endpoint: "https://" + cmp.Or(r.host, "idp.example") + "/token", status: r.status, body: r.body})
	}
	for _, r := range keycloakRefusals {
		all = append(all, knownResponse{name: "Keycloak, " + r.name, endpoint: keycloakEndpoint, status: r.status, body: r.body})
	}
	return all
}

// cloudRefusal returns the error of a cloud account, which has no OAuth client, for this response.
func cloudRefusal(t *testing.T, r knownResponse) *Error {
	t.Helper()
	endpoint, err := NewEndpoint(EndpointConfig{URL: r.endpoint, Transport: fixedResponder(r.status, nil, r.body)})
	if err != nil {
		t.Fatal(err)
	}
	_, err = endpoint.Fetch(t.Context(), Request{})
	e, ok := errors.AsType[*Error](err)
	if !ok {
		t.Fatalf("%s: %v", r.name, err)
	}
	return e
}

func TestFetch_NeverNamesACredentialThatTheClientDoesNotUse(t *testing.T) {
	for _, r := range knownResponses() {
		withSecret := refusalFor(t, AuthPost, r.endpoint, r.status, r.body)
		for style, unused := range unusedCredentials {
			e := refusalFor(t, style, r.endpoint, r.status, r.body)
			if advice := e.Hint + strings.Join(e.Code.Advice(), "; "); unused.MatchString(advice) {
				t.Errorf("%s, %s: %q", r.name, style, advice)
			}
			if e.Code != withSecret.Code || e.Reach != withSecret.Reach || e.RetryAfter != withSecret.RetryAfter {
				t.Errorf("%s, %s: the credential has changed more than the hint: %v", r.name, style, e)
			}
			if e.Hint != "" && textOfCode(e.explain().Code) != e.Hint {
				t.Errorf("%s, %s: other instances do not get the hint %q", r.name, style, e.Hint)
			}
		}
		if e := cloudRefusal(t, r); strings.Contains(e.Hint, "secret") {
			t.Errorf("%s, cloud account: %q", r.name, e.Hint)
		}
	}
}

func TestFetch_ExplainsEntraIDsRefusalsOfAnAssertion(t *testing.T) {
	outdated := entraErrorBody("invalid_client", 700024, "Client assertion is not within its valid time range.")
	for _, c := range []struct {
		style      AuthStyle
		body, hint string
	}{
		{AuthPrivateKeyJWT, entraErrorBody("invalid_client", 700027, "The certificate with identifier used to sign the client assertion is not registered on application."), "signature is invalid"},
		{AuthPrivateKeyJWT, entraErrorBody("invalid_client", 1000502, "The provided certificate is not within its specified validity window."), "certificate has expired"},
		{AuthPrivateKeyJWT, entraErrorBody("invalid_client", 700027, "Client assertion contains an invalid signature. [Reason - The key used is expired., Thumbprint of key used by client: 'C49C']"), "certificate has expired"},
		{AuthPrivateKeyJWT, outdated, "Entra ID: the assertion has expired or is not valid yet; check this machine's clock"},
		{AuthAssertionFile, outdated, "the program that renews AssertionFile"},
	} {
		if e := refusalFor(t, c.style, "https://idp.example/token", 401, c.body); e.Code != CodeCredentials || e.Reach != Answered || !strings.Contains(e.Hint, c.hint) {
			t.Errorf("%s %v %q, want %q", e.Code, e.Reach, e.Hint, c.hint)
		}
	}
}

func TestSubstituteHints_EachIsReachedAndHasItsOwnCode(t *testing.T) {
	reached := reachedHints(t)
	for _, s := range substituteHints {
		if !slices.Contains(reached, s.hint.String()) {
			t.Errorf("no test response produces the hint %q", s.hint.String())
		}
		isCodeOfARule := slices.ContainsFunc(hintRules, func(r hintRule) bool { return r.clue == s.clue })
		if len(s.clue) != 7 || textOfCode(s.clue) != s.hint.String() || isCodeOfARule {
			t.Errorf("%q has the code %q; want seven characters that belong to this hint only", s.hint, s.clue)
		}
	}
}

// reachedHints returns the hints that the known responses produce with any credential.
func reachedHints(t *testing.T) (hints []string) {
	t.Helper()
	for _, r := range knownResponses() {
		for style := range unusedCredentials {
			hints = append(hints, refusalFor(t, style, r.endpoint, r.status, r.body).Hint)
		}
		hints = append(hints, cloudRefusal(t, r).Hint)
	}
	return hints
}
