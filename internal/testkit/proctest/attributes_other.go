//go:build !linux

package proctest

import "syscall"

// processAttributes has no death signal to offer here.
func processAttributes() *syscall.SysProcAttr { return nil }
