package storm

import (
	"math/rand/v2"
	"time"
)

// Deck picks kinds of faults reproducibly from a seed: first each kind once, in random order, and
// then at random according to their weights.
type Deck[K any] struct {
	rng    *rand.Rand
	kinds  []K
	queued []K
	weight func(K) int
}

// NewDeck returns a deck of the given kinds. Each weight must be at least 1.
func NewDeck[K any](rng *rand.Rand, kinds []K, weight func(K) int) *Deck[K] {
	d := &Deck[K]{rng: rng, kinds: kinds, weight: weight}
	for _, i := range rng.Perm(len(kinds)) {
		d.queued = append(d.queued, kinds[i])
	}
	return d
}

// Deal returns the next kind.
func (d *Deck[K]) Deal() K {
	if len(d.queued) > 0 {
		k := d.queued[0]
		d.queued = d.queued[1:]
		return k
	}
	totalWeight := 0
	for _, k := range d.kinds {
		totalWeight += d.weight(k)
	}
	n := d.rng.IntN(totalWeight)
	for _, k := range d.kinds {
		if n -= d.weight(k); n < 0 {
			return k
		}
	}
	panic("unreachable: n is below the sum of the weights")
}

// Again queues k to be dealt once more before the weighted random picks.
func (d *Deck[K]) Again(k K) { d.queued = append(d.queued, k) }

// Between returns a random duration from shortest to longest, inclusive.
func Between(rng *rand.Rand, shortest, longest time.Duration) time.Duration {
	return shortest + time.Duration(rng.Int64N(int64(longest-shortest)+1))
}
