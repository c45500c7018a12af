package backend_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log"
	"time"

	"orthanc-oauth/backend"
)

// All backends have the same five cache methods. Package gossip has an example that shares values between two members.
func ExampleBackend() {
	ctx := context.Background()
	var cache backend.Backend = backend.NewMemory(nil)
	defer cache.Close(ctx)

	key := fmt.Sprintf("%x", sha256.Sum256([]byte("archive"))) // A key has 64 hexadecimal digits.
	if err := cache.Set(ctx, key, []byte("an encrypted token"), time.Hour); err != nil {
		log.Fatal(err)
	}
	entry, err := cache.Get(ctx, key)
	fmt.Printf("Get: %s %v\n", entry.Value, err)

	exists, err := cache.Exists(ctx, key)
	fmt.Println("Exists:", exists, err)

	existed, err := cache.Delete(ctx, key)
	fmt.Println("Delete:", existed, err)

	_, err = cache.Get(ctx, key)
	fmt.Println("Get is a miss:", errors.Is(err, backend.ErrMiss))

	fmt.Println("Clear:", cache.Clear(ctx))
	// Output:
	// Get: an encrypted token <nil>
	// Exists: true <nil>
	// Delete: true <nil>
	// Get is a miss: true
	// Clear: <nil>
}
