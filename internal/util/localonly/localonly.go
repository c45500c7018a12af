// Package localonly lets a token cache tell its caller that a delete has reached no other instance.
// That is not an error, because the delete has succeeded locally, so it travels in the context.
package localonly

import (
	"context"
	"sync/atomic"
)

type contextKey struct{}

// Track returns a copy of ctx, and a function that reports whether [Mark] has been called with it.
func Track(ctx context.Context) (tracked context.Context, isMarked func() bool) {
	marked := new(atomic.Bool)
	return context.WithValue(ctx, contextKey{}, marked), marked.Load
}

// Mark records that the operation of ctx has reached no other instance. It does nothing unless ctx
// comes from [Track].
func Mark(ctx context.Context) {
	if marked, ok := ctx.Value(contextKey{}).(*atomic.Bool); ok {
		marked.Store(true)
	}
}
