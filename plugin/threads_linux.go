package main

import (
	"os"
	"strconv"
	"syscall"
)

// countAcceptedConnections returns how many connections this process has accepted on a TCP port
// and not yet closed. That includes connections whose client has given up, which still hold a
// thread. It returns 0 if /proc is not mounted.
func countAcceptedConnections(port int) (count int) {
	descriptors, _ := os.ReadDir("/proc/self/fd") // After an error, the entries read so far count.
	for _, entry := range descriptors {
		// Another thread may close or reuse a descriptor meanwhile. The calls below only read.
		fd, err := strconv.Atoi(entry.Name())
		if err != nil || localPort(fd) != port {
			continue
		}
		if listening, err := syscall.GetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_ACCEPTCONN); err == nil && listening == 0 {
			count++
		}
	}
	return count
}

// localPort returns the port that a socket is bound to, or -1 for any other descriptor.
func localPort(fd int) int {
	address, _ := syscall.Getsockname(fd) // The address is nil after an error.
	switch a := address.(type) {
	case *syscall.SockaddrInet4:
		return a.Port
	case *syscall.SockaddrInet6:
		return a.Port
	}
	return -1
}
