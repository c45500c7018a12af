package tokens

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"sync"

	"orthanc-oauth/backend"
)

// processLocalRoot is the random root for clients without any secret. A root derived from an empty
// secret would let anyone open the sealed tokens.
var processLocalRoot = sync.OnceValue(func() []byte {
	root := make([]byte, keySize)
	rand.Read(root) // never fails
	return root
})

// rootKeys provides the root keys of a Manager's servers. The servers of one client, which differ
// only in their scope or URL, share the slow derivation. It is safe for concurrent use.
type rootKeys struct {
	derive  func(secret []byte, tokenEndpoint, clientID string) []byte // Root, except in tests
	isLocal bool                                                       // no token leaves this process

	mu sync.Mutex
	// byClient has one element for each secret that has been configured. Its index is a keyed hash.
	byClient map[string]func() []byte
}

func newRootKeys(b backend.Backend) *rootKeys {
	_, isLocal := b.(*backend.Memory) // The name would not do, because it is also "memory" for backends of other modules.
	return &rootKeys{derive: Root, isLocal: isLocal, byClient: make(map[string]func() []byte)}
}

// rootOf returns the root key of a server.
func (r *rootKeys) rootOf(s Server) []byte {
	if s.Root != nil {
		return s.Root()
	}
	secret, endpoint, clientID := s.Client.ClientSecret, s.Client.TokenEndpoint, s.Client.ClientID
	if secret.IsZero() && len(s.EncryptionKey) == 0 {
		return processLocalRoot()
	}
	mac := hmac.New(sha256.New, processLocalRoot())
	mac.Write(encodeFields(secret.Reveal(), endpoint, clientID))
	localRoot := mac.Sum(nil)
	if r.isLocal {
		return localRoot // It depends on a random key, so a slow derivation would add no protection.
	}
	r.mu.Lock()
	root, ok := r.byClient[string(localRoot)]
	if !ok {
		root = sync.OnceValue(func() []byte { return r.derive([]byte(secret.Reveal()), endpoint, clientID) })
		r.byClient[string(localRoot)] = root
	}
	r.mu.Unlock()
	return root()
}
