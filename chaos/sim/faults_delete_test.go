//go:build chaos

package sim

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

// deleteInBackground deletes the token of key k, or all tokens, as an operator would.
func (w *simWorld) deleteInBackground(in *nodeInstance, k int, all bool) {
	w.tasks.Go(func() {
		if all {
			w.clearTokens(in)
		} else {
			w.invalidateToken(in, k)
		}
	})
}

// deleteFault deletes one key's token, or all tokens, through one node.
func deleteFault(w *simWorld, r *rand.Rand) (string, func()) {
	in, k, all := w.pickNode(r).runningInstance(), r.IntN(w.o.keys), r.IntN(4) == 0
	if in == nil {
		return "nothing", noUndo
	}
	w.deleteInBackground(in, k, all)
	return fmt.Sprintf("key %d through %v, all: %v", k, in, all), noUndo
}

// clearWithHungPeer pauses a node, and clears the cache through another while it is still a member.
func clearWithHungPeer(w *simWorld, r *rand.Rand) (string, func()) {
	hung := w.pickNode(r)
	hung.addPause(1)
	if in := w.nodes[(hung.i+1)%len(w.nodes)].runningInstance(); in != nil {
		w.deleteInBackground(in, 0, true)
	}
	return hung.String(), func() { hung.addPause(-1) }
}

// stopSeeds stops all nodes of the peer list. The returned function starts them together, and deletes
// a token through one of them. They have then found each other, but usually not the other nodes.
func (w *simWorld) stopSeeds(k int, clearsAll bool) (restart func()) {
	seeds := w.nodes[:len(w.seedAddresses())]
	for _, n := range seeds {
		n.stop(leave)
	}
	return func() {
		for _, n := range seeds {
			n.start()
		}
		w.deleteInBackground(seeds[0].runningInstance(), k, clearsAll)
	}
}

func restartSeedsFault(w *simWorld, r *rand.Rand) (string, func()) {
	k := r.IntN(w.o.keys)
	return fmt.Sprintf("key %d", k), w.stopSeeds(k, r.IntN(4) == 0)
}

// queryAllKeys makes every running instance need the tokens of all keys at once.
func (w *simWorld) queryAllKeys() {
	var all sync.WaitGroup
	for _, in := range w.runningInstances() {
		for k := range w.o.keys {
			all.Go(func() { in.queryFirstServer(k) })
		}
	}
	all.Wait()
}

// allKeysFault is no fault, but the heaviest load: a clear, and then a request for every key.
func allKeysFault(w *simWorld, r *rand.Rand) (string, func()) {
	in := w.pickNode(r).runningInstance()
	if in == nil {
		return "nothing", noUndo
	}
	w.tasks.Go(func() {
		w.clearTokens(in)
		time.Sleep(time.Second)
		w.queryAllKeys()
	})
	return in.String(), noUndo
}
