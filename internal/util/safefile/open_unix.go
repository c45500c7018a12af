//go:build unix

package safefile

import "syscall"

// nonBlockingFlags keep open from blocking if a pipe has replaced the file, and from making a
// terminal the controlling terminal of this process.
const nonBlockingFlags = syscall.O_NONBLOCK | syscall.O_NOCTTY
