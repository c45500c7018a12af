// Package childproc keeps the processes that a test starts from outliving the test.
package childproc

import (
	"os/exec"
	"syscall"
)

// DieWithParent has the kernel kill the process of cmd when this process ends, even by SIGKILL.
// Call it before cmd starts.
func DieWithParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
