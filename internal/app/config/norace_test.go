//go:build !race

package config

const maxAllocatedPerByte = 40
