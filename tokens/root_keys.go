package tokens

import (
	"crypto/rand"
	"sync"

	"orthanc-oauth/backend"
)

// processLocalRoot is the random key from which the roots of the memory backend are derived.
var processLocalRoot = sync.OnceValue(newRandomRoot)

func newRandomRoot() []byte {
	root := make([]byte, keySize)
	rand.Read(root) // never fails
	return root
}

// rootKeys provides the root keys of a Manager's servers. The servers of one client, which differ
// only in their scope or URL, share the slow derivation. It is safe for concurrent use.
type rootKeys struct {
	derive  func(secret []byte, tokenEndpoint, clientID string) []byte // Root, except in tests
	isLocal bool                                                       // no token leaves this process

	// unshared is the root for clients without any secret. A root derived from an empty secret would let anyone
	// open the sealed tokens, and one for the whole process would let two managers mix up their accounts.
	unshared []byte

	mu sync.Mutex
	// byClient has one element for each secret that has been configured. Its index is a keyed hash.
	byClient map[string]func() []byte
}

func newRootKeys(b backend.Backend) *rootKeys {
	_, isLocal := b.(*backend.Memory) // The name would not do, because it is also "memory" for backends of other modules.
	return &rootKeys{derive: Root, isLocal: isLocal, unshared: newRandomRoot(), byClient: make(map[string]func() []byte)}
}

// rootOf returns the root key of a server.
func (r *rootKeys) rootOf(s Server) []byte {
	if s.Root != nil {
		return s.Root()
	}
	secret, endpoint, clientID := s.Client.ClientSecret, s.Client.TokenEndpoint, s.Client.ClientID
	if secret.IsZero() && len(s.EncryptionKey) == 0 {
		return r.unshared
	}
	localRoot := hmacSHA256(processLocalRoot(), encodeFields(secret.Reveal(), endpoint, clientID))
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
