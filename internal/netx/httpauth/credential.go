// Package httpauth says who may: it checks the credentials of HTTP requests, which
// are the one user of the plugin's data path (Credential), the people of a sidecar
// (Users, with the hashes of their passwords) or an operator's token (Bearer).
//
// What it returns are functions of a request; who serves HTTP is given one and
// knows nothing of passwords.
package httpauth

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"net/http"
	"strings"
)

// sameSecret compares in a time that tells neither content nor length.
func sameSecret(a, b string) bool {
	x, y := sha256.Sum256([]byte(a)), sha256.Sum256([]byte(b))
	return subtle.ConstantTimeCompare(x[:], y[:]) == 1
}

// Credential returns a check for one user's HTTP Basic credentials: those with
// which the plugin registers itself. A second Authorization header fails it.
func Credential(user, password string) func(*http.Request) error {
	return func(r *http.Request) error {
		u, p, ok := r.BasicAuth()
		// Both are compared in any case.
		sameUser, samePassword := sameSecret(u, user), sameSecret(p, password)
		if !ok || !hasOneAuthHeader(r) || !sameUser || !samePassword {
			return ErrCredentials
		}
		return nil
	}
}

// minTokenLen is what an admin token must have: 16 characters from a generator
// cannot be tried out over HTTP. One of more than maxTokenLen is none.
const minTokenLen, maxTokenLen = 16, 1024

// Bearer returns a check for an admin token, the content of AdminTokenFile.
func Bearer(file []byte) (func(*http.Request) bool, error) {
	token := strings.TrimSpace(string(file))
	isInvalid := func(r rune) bool { return r <= ' ' || r > '~' }
	if len(token) < minTokenLen || len(token) > maxTokenLen || strings.ContainsFunc(token, isInvalid) {
		return nil, errors.New("admin token: expected one line of 16 to 1,024 ASCII characters without blanks; try: openssl rand -hex 32")
	}
	return func(r *http.Request) bool {
		scheme, given, _ := strings.Cut(r.Header.Get("Authorization"), " ")
		same := sameSecret(strings.TrimSpace(given), token)
		return hasOneAuthHeader(r) && strings.EqualFold(scheme, "Bearer") && same
	}, nil
}

// hasOneAuthHeader refuses two Authorization headers: which one counts is anybody's guess.
func hasOneAuthHeader(r *http.Request) bool { return len(r.Header.Values("Authorization")) == 1 }

// credentialDigester is a keyed digest that stands for credentials in a cache: useless to
// whoever reads the memory later, and comparable in any way. It is no MAC for others to
// see, which could be extended.
type credentialDigester struct{ key [32]byte }

func newCredentialDigester() *credentialDigester {
	s := &credentialDigester{}
	rand.Read(s.key[:]) // crypto/rand.Read never fails since Go 1.24
	return s
}

func (s *credentialDigester) digest(user, password string) [32]byte {
	digest := sha256.Sum256([]byte(user)) // of fixed length: "a"+"bc" is not "ab"+"c"
	text := make([]byte, 0, 128)
	text = append(append(append(text, s.key[:]...), digest[:]...), password...)
	return sha256.Sum256(text)
}
