//go:build !unix

package safefile

const nonBlockingFlags = 0
