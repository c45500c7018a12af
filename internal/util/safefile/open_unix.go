//go:build unix

package safefile

import "syscall"

// nonBlockingFlags opens a pipe that has taken a file's place at once, and gives no
// terminal to this process.
const nonBlockingFlags = syscall.O_NONBLOCK | syscall.O_NOCTTY
