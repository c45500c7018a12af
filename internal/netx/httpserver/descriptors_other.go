//go:build !unix

package httpserver

import "math"

// maxOpenFiles returns how many files this process may open.
func maxOpenFiles() int { return math.MaxInt32 }
