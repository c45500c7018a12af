//go:build !linux

package cluster

import "syscall"

// preferStableSource does nothing on this platform, so the system chooses the source address.
func preferStableSource(string, string, syscall.RawConn) error { return nil }
