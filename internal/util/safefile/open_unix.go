//go:build unix

package safefile

import "syscall"

// dontWait opens a pipe that has taken a file's place at once, and gives no
// terminal to this process.
const dontWait = syscall.O_NONBLOCK | syscall.O_NOCTTY
