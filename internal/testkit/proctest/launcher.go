package proctest

import (
	"os/exec"
	"runtime"
)

// processLauncher starts processes from one thread that lives as long as the fleet. Linux sends the
// parent-death signal (see processAttributes) when the thread that started a process exits, and the
// Go runtime may end other threads at any time.
type processLauncher struct {
	requests chan launchRequest
	done     chan struct{}
}

type launchRequest struct {
	cmd *exec.Cmd
	err chan error
}

func newLauncher() *processLauncher {
	l := &processLauncher{requests: make(chan launchRequest), done: make(chan struct{})}
	go l.launchLoop()
	return l
}

func (l *processLauncher) launchLoop() {
	defer close(l.done)
	runtime.LockOSThread() // never unlocked: the thread ends with this goroutine
	for r := range l.requests {
		r.err <- r.cmd.Start()
	}
}

func (l *processLauncher) start(cmd *exec.Cmd) error {
	r := launchRequest{cmd: cmd, err: make(chan error, 1)}
	l.requests <- r
	return <-r.err
}

// close ends the thread. The launcher must not be used afterwards.
func (l *processLauncher) close() {
	close(l.requests)
	<-l.done
}
