package main

import (
	"errors"

	"golang.org/x/sys/unix"
)

// disableCoreDumps keeps the memory of this process, which holds tokens and secrets,
// out of core dumps, and out of the reach of its user's other processes. The
// limit alone would not do: the kernel does not ask it where a program takes the
// dumps (systemd-coredump).
func disableCoreDumps() error {
	return errors.Join(
		unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{}),
		unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0),
	)
}
