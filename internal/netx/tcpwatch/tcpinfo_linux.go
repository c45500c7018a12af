package tcpwatch

import (
	"cmp"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// ackStatus reports how long ago the remote host last acknowledged anything, and whether data has
// gone unacknowledged since then.
//
// Data counts as unacknowledged in two cases. In the first, it has been retransmitted. In the
// second, this host cannot send it at all, because it has lost the address or the route. Linux then
// sends zero-window probes although the window is open. Both cases require two retransmissions or
// probes, because the first may be due immediately after this machine resumes from suspension.
//
// The time alone would not be enough. If a working remote host keeps its window closed, the probes
// become ever rarer, and so do its acknowledgements.
func ackStatus(conn *net.TCPConn) (since time.Duration, unacknowledged bool, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, false, err
	}
	var info *unix.TCPInfo
	var failed error
	err = raw.Control(func(fd uintptr) {
		info, failed = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
	})
	if err = cmp.Or(err, failed); err != nil {
		return 0, false, err
	}
	repeated := info.Unacked > 0 && info.Retransmits >= 2
	fits := info.Notsent_bytes > 0 && info.Snd_wnd >= min(info.Notsent_bytes, info.Snd_mss)
	stuck := info.Unacked == 0 && fits && info.Probes >= 2
	return time.Duration(info.Last_ack_recv) * time.Millisecond, repeated || stuck, nil
}
