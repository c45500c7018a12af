package proctest

import "syscall"

// processAttributes puts a child into its own process group, so that Ctrl-C reaches only this
// process, which then stops the children cleanly. It also makes the kernel kill the child if this
// process dies first.
func processAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
