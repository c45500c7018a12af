//go:build race

package flood

const maxGrowth = 64 // MiB; the race detector keeps shadow memory for every allocation
