//go:build chaos && race

package sim

// slowdown divides the number of runs. The race detector is slow, and a sample is enough for it.
const slowdown = 5
