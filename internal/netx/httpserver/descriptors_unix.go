//go:build unix

package httpserver

import (
	"math"
	"syscall"
)

// maxOpenFiles returns how many files this process may open.
func maxOpenFiles() int {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return math.MaxInt32
	}
	return int(min(limit.Cur, math.MaxInt32)) //nolint:gosec // min keeps the value in range
}
