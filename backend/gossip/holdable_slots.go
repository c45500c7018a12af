package gossip

import (
	"context"
	"net/http"
	"sync"
)

// isHoldable reports whether the receiver may hold a request. It holds a push that offers something
// while it fetches that.
func isHoldable(op string, header http.Header) bool {
	hasOffer := header.Get(hStamp) != "" || header.Get(hCode) != ""
	if op == opPush {
		return hasOffer
	}
	return op == opLead || op == opWait
}

// holdableSlots admits at most holdableConns holdable requests to one peer at a time. The others wait
// here instead of in the queue of net/http, so that peeks and deletes overtake them. It is safe for
// concurrent use.
type holdableSlots struct {
	mu         sync.Mutex
	byReceiver map[string]*peerSlots
}

type peerSlots struct {
	taken chan struct{}
	users int // requests that have a slot or wait for one
}

func newHoldableSlots() *holdableSlots {
	return &holdableSlots{byReceiver: make(map[string]*peerSlots)}
}

// acquire waits for a slot, or until ctx ends. The caller must call release in both cases.
func (h *holdableSlots) acquire(ctx context.Context, receiver string) (release func()) {
	slots := h.addUser(receiver)
	select {
	case slots.taken <- struct{}{}:
		return func() {
			<-slots.taken
			h.removeUser(receiver)
		}
	case <-ctx.Done():
		return func() { h.removeUser(receiver) }
	}
}

func (h *holdableSlots) addUser(receiver string) *peerSlots {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byReceiver[receiver] == nil {
		h.byReceiver[receiver] = &peerSlots{taken: make(chan struct{}, holdableConns)}
	}
	h.byReceiver[receiver].users++
	return h.byReceiver[receiver]
}

func (h *holdableSlots) removeUser(receiver string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.byReceiver[receiver].users--
	if h.byReceiver[receiver].users == 0 {
		delete(h.byReceiver, receiver)
	}
}
