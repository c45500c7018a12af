package tokens

import (
	"crypto/sha256"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/provider"
)

// foreignBackend stands for a backend of another module, which may share its tokens.
type foreignBackend struct{ *backend.Memory }

func TestRootKeys_AreDerivedOnceForEachSecret(t *testing.T) {
	for want, b := range map[int32]backend.Backend{0: backend.NewMemory(nil), 2: foreignBackend{backend.NewMemory(nil)}} {
		m := mustOpen(t, Config{Backend: b})
		var derivations atomic.Int32
		m.roots.derive = func(secret []byte, _, _ string) []byte {
			derivations.Add(1)
			root := sha256.Sum256(secret)
			return root[:]
		}
		keys := make(map[string]bool)
		for _, secret := range []string{"old", "new"} {
			for scope := range 50 {
				client := provider.Config{TokenEndpoint: "https://idp.example/token", ClientID: "id", ClientSecret: provider.NewSecret(secret), Scope: fmt.Sprint(scope)}
				source, err := m.SetServer(Server{Name: client.Scope, Client: client, Account: newFakeProvider(time.Hour), SharesAccount: true})
				if err != nil {
					t.Fatal(err)
				}
				keys[source.Key()] = true
			}
		}
		if derivations.Load() != want || len(keys) != 100 {
			t.Errorf("%T: %d derivations and %d keys, want %d and 100", b, derivations.Load(), len(keys), want)
		}
	}
}
