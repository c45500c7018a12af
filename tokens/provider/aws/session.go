package aws

import (
	"errors"
	"strings"

	"orthanc-oauth/tokens/provider"
)

// Scheme is that of a session among tokens, and of a signature.
const Scheme = "AWS4-HMAC-SHA256"

// awsSession is what AWS lends to a principal for a while.
type awsSession struct {
	accessKey string
	secret    string
	token     string // empty for keys that do not end
}

// maxSessionSize is more than STS writes, and fits into a sealed entry with the keys.
const maxSessionSize = 32 << 10

var errInvalidKeys = errors.New("access key, secret or session token is missing or not of visible ASCII characters")

func isNotVisibleASCII(r rune) bool { return r <= ' ' || r > '~' }

// validate refuses what cannot stand in a header, or would end a line of pack.
func (s awsSession) validate() error {
	all := s.accessKey + s.secret + s.token
	if s.accessKey == "" || s.secret == "" || len(all) > maxSessionSize || strings.ContainsFunc(all, isNotVisibleASCII) {
		return errInvalidKeys
	}
	return nil
}

// packAsToken writes a session as a token. No header may hold a line end: where a request is
// sent without a Transport, net/http refuses it, and the secret stays here.
func (s awsSession) packAsToken() provider.Secret {
	return provider.NewSecret(strings.Join([]string{s.accessKey, s.secret, s.token}, "\n"))
}

// unpackSession reads the Authorization header that stands for a packed session.
func unpackSession(header string) (s awsSession, ok bool) {
	packed, ok := strings.CutPrefix(header, Scheme+" ")
	parts := strings.Split(packed, "\n")
	if !ok || len(parts) != 3 {
		return awsSession{}, false
	}
	s = awsSession{accessKey: parts[0], secret: parts[1], token: parts[2]}
	return s, s.validate() == nil
}
