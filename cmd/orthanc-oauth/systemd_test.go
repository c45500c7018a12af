package main

import (
	"fmt"
	"net"
	"path/filepath"
	"testing"
	"time"
)

// The sidecar sends systemd its ready, watchdog and stopping notifications.
func TestServe_NotifiesSystemd(t *testing.T) {
	t.Parallel()
	p := newProcess(t, nil)
	name := filepath.Join(p.dir, "notify")
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: name, Net: "unixgram"})
	must(t, err)
	t.Cleanup(func() { socket.Close() })
	expectNotification := func(want string) error {
		must(t, socket.SetReadDeadline(time.Now().Add(10*time.Second)))
		state := make([]byte, 64)
		n, err := socket.Read(state)
		if err == nil && string(state[:n]) != want {
			err = fmt.Errorf("said %q, want %q", state[:n], want)
		}
		return err
	}
	p.cmd.Env = append(p.cmd.Env, "NOTIFY_SOCKET="+name, "WATCHDOG_USEC=300000")
	p.start()
	for _, want := range []string{"READY=1", "WATCHDOG=1", "WATCHDOG=1"} {
		must(t, expectNotification(want))
	}
	p.stop()
	eventually(t, func() error { return expectNotification("STOPPING=1\nEXTEND_TIMEOUT_USEC=90000000") }) // skip queued watchdog messages
}
