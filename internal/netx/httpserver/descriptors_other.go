//go:build !unix

package httpserver

import "math"

// descriptors returns how many files this process may open.
func descriptors() int { return math.MaxInt32 }
