//go:build !race

package flood

const maxGrowth = 16 // allowed growth of resident memory, in MiB
