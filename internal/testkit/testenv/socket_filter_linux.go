package testenv

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"
)

// RequireSocketFilter calls SkipOrFail if the test may not attach a packet filter to a TCP socket.
// Some kernels allow that to every user, others only with CAP_NET_ADMIN.
func RequireSocketFilter(t testing.TB) {
	t.Helper()
	RequireFullRun(t, Privileges)
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	drop := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}
	err = unix.SetsockoptSockFprog(socket, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 1, Filter: &drop})
	_ = unix.Close(socket)
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) {
		SkipOrFail(t, "needs root, to drop the packets of a socket")
	}
	if err != nil {
		t.Fatal(err)
	}
}
