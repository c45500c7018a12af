//go:build unix

package redistest

import (
	"bytes"
	"context"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"orthanc-oauth/internal/testkit/childproc"
	"orthanc-oauth/internal/testkit/testenv"
)

// process is one run of redis-server.
type process struct {
	cmd *exec.Cmd
	out bytes.Buffer
}

func requireRedisServer(t testing.TB) {
	t.Helper()
	testenv.RequireCommand(t, "redis-server")
}

// socketIn returns the path of the Unix socket for a server's folder.
func socketIn(dir string) string { return filepath.Join(dir, "s") }

// translatePath returns arg unchanged. Only under Wine do a test and its server use different paths.
func translatePath(arg string) string { return arg }

func startProcess(args []string) (*process, error) {
	p := &process{cmd: exec.CommandContext(context.Background(), "redis-server", args...)} // ended by kill
	p.cmd.Stdout, p.cmd.Stderr = &p.out, &p.out
	childproc.DieWithParent(p.cmd)
	return p, p.cmd.Start()
}

// kill ends the process, waits for that, and returns the process's output.
func (p *process) kill() (output string) {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
	return p.out.String()
}

func (p *process) suspend() error { return p.cmd.Process.Signal(syscall.SIGSTOP) }

func (p *process) resume() error { return p.cmd.Process.Signal(syscall.SIGCONT) }
