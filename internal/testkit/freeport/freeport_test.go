package freeport

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/testenv"
)

const childEnv = "ORTHANC_OAUTH_TEST_TAKE_PORTS"

// If childEnv is set, TestMain takes ports, prints them and keeps them until its standard input is
// closed, instead of running tests.
func TestMain(m *testing.M) {
	testenv.ClearEnvironment()
	if os.Getenv(childEnv) == "" {
		os.Exit(m.Run())
	}
	for range portsPerProcess {
		port, err := Take()
		if err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		fmt.Println(port)
	}
	fmt.Println()
	_, _ = io.Copy(io.Discard, os.Stdin)
}

const portsPerProcess = 2*blockSize + 1

// A port that one package's tests have taken must not be given to another's, even if no server
// listens on it yet.
func TestTake_GivesProcessesDistinctPorts(t *testing.T) {
	owner := make(map[string]int)
	for process := range 8 {
		for port := range strings.FieldsSeq(takePortsInChild(t)) {
			if first, ok := owner[port]; ok {
				t.Fatalf("port %s belongs to process %d and to %d", port, first, process)
			}
			owner[port] = process
		}
	}
	if want := 8 * portsPerProcess; len(owner) != want {
		t.Fatalf("%d ports, want %d", len(owner), want)
	}
}

// takePortsInChild starts a child process and returns the ports that it has taken.
func takePortsInChild(t *testing.T) string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(self) //nolint:noctx // The process exits when its standard input is closed.
	cmd.Env = append(os.Environ(), childEnv+"=1")
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = in.Close()
		if err := cmd.Wait(); err != nil {
			t.Errorf("the other process ended with %v", err)
		}
	})
	var all strings.Builder
	for buf := make([]byte, 4096); !strings.HasSuffix(all.String(), "\n\n"); {
		n, err := out.Read(buf)
		all.Write(buf[:n])
		if err != nil {
			t.Fatalf("%v after %q", err, all.String())
		}
	}
	return all.String()
}

// A child process has a copy of every socket of its parent until it executes its program. A port
// must be free when Take returns, even if parallel tests start processes all the time.
func TestTake_PortIsFreeWhileProcessesStart(t *testing.T) {
	testenv.SkipOnWindows(t, "a child process inherits no sockets")
	testenv.RequireCommand(t, "true")
	var starters sync.WaitGroup
	defer starters.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for range 4 {
		starters.Go(func() {
			for ctx.Err() == nil {
				_ = exec.CommandContext(ctx, "true").Run()
			}
		})
	}
	for range 500 {
		port, err := Take()
		if err != nil {
			t.Fatal(err)
		}
		if err := tryPort(port); err != nil {
			t.Fatal(err)
		}
	}
}

// Go forks once in each process without taking syscall.ForkLock, so only a new process can show that
// this child keeps a port open. Without the precaution in holdForks, about one process in five fails.
func TestTake_PortIsFreeWhileTheFirstProcessStarts(t *testing.T) {
	testenv.SkipOnWindows(t, "a child process inherits no sockets")
	testenv.RequireCommand(t, "true")
	const firstStartEnv = "ORTHANC_OAUTH_TEST_FIRST_START"
	if os.Getenv(firstStartEnv) != "" {
		takePortsDuringOneStart(t)
		return
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for range 40 {
		cmd := exec.CommandContext(t.Context(), self, "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), firstStartEnv+"=1", "GORACE=atexit_sleep_ms=0")
		if output, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, output)
		}
	}
}

// takePortsDuringOneStart takes ports and opens them until a child process has started and ended.
func takePortsDuringOneStart(t *testing.T) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	time.AfterFunc(time.Millisecond, func() {
		defer stop()
		_ = exec.CommandContext(ctx, "true").Run()
	})
	// The limit keeps a slow start from using up the ports of other tests.
	for taken := 0; ctx.Err() == nil && taken < 5*blockSize; taken++ {
		port, err := Take()
		if err != nil {
			t.Fatal(err)
		}
		if err := tryPort(port); err != nil {
			t.Fatal(err)
		}
	}
}
