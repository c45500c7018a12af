//go:build !linux

package cluster

import "syscall"

// preferStableSource takes the address that the system chooses.
func preferStableSource(string, string, syscall.RawConn) error { return nil }
