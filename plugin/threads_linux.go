package main

import (
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// countAcceptedConnections counts the connections that this process has accepted on a TCP port
// and not yet closed. That includes connections whose client has given up, which still hold a
// thread. It finds none if /proc is not mounted.
func countAcceptedConnections(port int, stalledAfter time.Duration) (count connectionCount) {
	descriptors, _ := os.ReadDir("/proc/self/fd") // After an error, the entries read so far count.
	for _, entry := range descriptors {
		// Another thread may close or reuse a descriptor meanwhile. The calls below only read.
		fd, err := strconv.Atoi(entry.Name())
		if err != nil || localPort(fd) != port {
			continue
		}
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		if err != nil || info.State == unix.BPF_TCP_LISTEN {
			continue
		}
		count.total++
		if silent := time.Duration(min(info.Last_data_recv, info.Last_data_sent)) * time.Millisecond; silent >= stalledAfter {
			count.stalled++
		}
	}
	return count
}

// localPort returns the port that a socket is bound to, or -1 for any other descriptor.
func localPort(fd int) int {
	address, _ := unix.Getsockname(fd) // The address is nil after an error.
	switch a := address.(type) {
	case *unix.SockaddrInet4:
		return a.Port
	case *unix.SockaddrInet6:
		return a.Port
	}
	return -1
}
