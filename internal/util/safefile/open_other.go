//go:build !unix

package safefile

const dontWait = 0
