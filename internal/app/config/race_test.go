//go:build race

package config

// The race detector turns off optimizations of the allocator, so the same parse allocates half as much again.
const maxAllocatedPerByte = 60
