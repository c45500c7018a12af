//go:build chaos && !race

package sim

// slowdown divides the number of runs. Without the race detector, all of them are made.
const slowdown = 1
