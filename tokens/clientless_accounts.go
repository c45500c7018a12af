package tokens

import (
	"bytes"
	"reflect"
	"sync"

	"orthanc-oauth/tokens/provider"
)

// clientlessAccounts keeps servers that have different Accounts and no Client from sharing a token.
// Their cache keys would be equal, so a server that conflicts with another gets its name added to
// its key. Any other server keeps the plain key, under which other processes look for its token.
type clientlessAccounts struct {
	mu sync.Mutex
	// claims has the servers that have claimed the plain key, by name. A claim outlasts its server,
	// because that server's token stays in the cache.
	claims map[string]Server
}

func newClientlessAccounts() *clientlessAccounts {
	return &clientlessAccounts{claims: make(map[string]Server)}
}

// claimAll records the claims of servers that are configured together. If they conflict, none gets
// the plain key, so that processes that list them in different orders agree on all keys.
func (a *clientlessAccounts) claimAll(servers []Server) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range servers {
		if s.isClientless() {
			a.claims[s.Name] = s
		}
	}
}

// credentialOf returns the Credential of s, without its root.
func (a *clientlessAccounts) credentialOf(s Server) Credential {
	credential := s.credentialWithoutRoot()
	if s.isClientless() && !a.claim(s) {
		credential.Grant = "account of " + s.Name
	}
	return credential
}

// claim claims the plain key for s. It reports false if a server with another Account has done so.
func (a *clientlessAccounts) claim(s Server) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for name, other := range a.claims {
		wouldShare := name != s.Name && bytes.Equal(other.EncryptionKey, s.EncryptionKey)
		if wouldShare && !isSameAccount(other.Account, s.Account) {
			return false
		}
	}
	a.claims[s.Name] = s
	return true
}

// isClientless reports whether s has an Account, and nothing in its Client that identifies it.
func (s Server) isClientless() bool {
	emptyIdentity := Server{}.credentialWithoutRoot().encodeIdentity()
	return s.Account != nil && s.Client.ClientSecret.IsZero() && bytes.Equal(s.credentialWithoutRoot().encodeIdentity(), emptyIdentity)
}

// isSameAccount reports whether a equals b. Values that == would panic on, such as functions, count
// as different.
func isSameAccount(a, b provider.Fetcher) bool { return reflect.ValueOf(a).Comparable() && a == b }
