//go:build !linux

package proctest

import "syscall"

// processAttributes returns nil, because only Linux has a parent-death signal.
func processAttributes() *syscall.SysProcAttr { return nil }
