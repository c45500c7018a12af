//go:build orthanc && cgo

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

// orthancSignals is the set of signals that Orthanc handles, in the format of proc(5).
const orthancSignals uint64 = 1<<(syscall.SIGHUP-1) | 1<<(syscall.SIGINT-1) | 1<<(syscall.SIGQUIT-1) | 1<<(syscall.SIGTERM-1)

// luaHangingCall writes the ID of its thread, which is one of Orthanc's, to a file. It then calls the
// plugin, so that the thread stays in Go until the archive's connection is closed.
const luaHangingCall = `
local file = io.open(%q, 'w')
file:write(io.open('/proc/thread-self/stat'):read('*l'):match('^[0-9]+'))
file:close()
RestApiGet('/oauth-dicom-web/servers/pacs/hang')
`

// TestLibrarySignals_AreBlockedWhileAThreadRunsGo checks the signal masks, because the crash that
// they prevent is too rare to provoke in a test. signals.c describes that crash.
func TestLibrarySignals_AreBlockedWhileAThreadRunsGo(t *testing.T) {
	t.Parallel()
	library, remote := libraryPath(t), newFakeRemote(t)
	settings := dicomWebSettings(oauthSection(remote))
	settings["ExecuteLuaEnabled"] = true
	p := startOrthanc(t, library, settings)
	eventually(t, func() error { return p.checkQuery(t) })
	p.reset(t)
	eventually(t, func() error { return proctest.CheckSignalHandler(p.Pid, syscall.SIGTERM) })

	unblocked := func(thread int) bool { return blockedSignals(t, p.Pid, thread)&orthancSignals == 0 }
	if !unblocked(p.Pid) {
		t.Error("the main thread blocks Orthanc's signals")
	}

	threadFile := filepath.Join(t.TempDir(), "thread")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		_, _ = p.request(ctx, http.MethodPost, "/tools/execute-script", fmt.Sprintf(luaHangingCall, threadFile))
	}()
	select {
	case <-remote.held:
	case <-time.After(time.Minute):
		t.Fatal("the request did not reach the archive")
	}

	callbackThread, err := strconv.Atoi(readText(t, threadFile))
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, func() (err error) { // A thread may leave Go before its mask is read.
		threads := threadsWaitingIn(t, p.Pid, library)
		if !slices.Contains(threads, callbackThread) {
			return errors.New("the script's thread does not wait in Go")
		}
		for _, thread := range threads {
			if blocked := blockedSignals(t, p.Pid, thread); blocked&orthancSignals != orthancSignals {
				err = errors.Join(err, fmt.Errorf("thread %d runs Go with the signal mask %#x", thread, blocked))
			}
		}
		return err
	})

	// Programs that a script starts inherit the mask of Orthanc's thread, so it must be restored.
	eventually(t, func() error {
		remote.CloseClientConnections() // This is repeated, because the plugin may send the request again.
		if !unblocked(callbackThread) {
			return fmt.Errorf("thread %d still blocks the signals after its callback", callbackThread)
		}
		return nil
	})
	p.stopCleanly(t)
}

// pythonMaskRecorder serves a route that the plugin calls, and records the signals that are blocked
// during the call.
const pythonMaskRecorder = `
import orthanc, signal
def servers(output, uri, **request):
    orthanc.LogWarning('blocked signals: %s' % sorted(signal.pthread_sigmask(signal.SIG_BLOCK, [])))
    output.AnswerBuffer('{}', 'application/json')
orthanc.RegisterRestCallback('/dicom-web/servers', servers)
`

// TestLibrarySignals_AreUnblockedWhileGoCallsOrthanc protects the programs that a script starts in such
// a call. They inherit the mask, and would ignore SIGTERM.
func TestLibrarySignals_AreUnblockedWhileGoCallsOrthanc(t *testing.T) {
	t.Parallel()
	if _, err := os.Stat(pythonPlugin); err != nil {
		testenv.SkipOrFail(t, "needs %s; make deps installs it", pythonPlugin)
	}
	library, script := libraryPath(t), filepath.Join(t.TempDir(), "script.py")
	if err := os.WriteFile(script, []byte(pythonMaskRecorder), 0o600); err != nil {
		t.Fatal(err)
	}
	settings := dicomWebSettings(oauthSection(newFakeRemote(t)))
	settings["PythonScript"], settings["Plugins"] = script, []string{pythonPlugin, library}
	p := startOrthanc(t, library, settings)
	var blocked []string
	eventually(t, func() error {
		if blocked = regexp.MustCompile(`blocked signals: (\[.*\])`).FindStringSubmatch(p.logText()); blocked == nil {
			return errors.New("the plugin has not called the script")
		}
		return nil
	})
	if blocked[1] != "[]" {
		t.Errorf("the script ran with the blocked signals %s", blocked[1])
	}
}

// TestSignals_EveryCallFromCIntoGoBlocksThem covers the callbacks that the tests above do not reach.
func TestSignals_EveryCallFromCIntoGoBlocksThem(t *testing.T) {
	exports := regexp.MustCompile(`(?m)^//export (oauth\w+)$`).FindAllStringSubmatch(readSources(t, "*.go"), -1)
	if len(exports) == 0 {
		t.Fatal("found no exported function")
	}
	sources := readSources(t, "*.c")
	for _, export := range exports {
		for line := range strings.Lines(sources) {
			if strings.Contains(line, export[1]+"(") && !strings.Contains(line, "CALL_GO(") {
				t.Errorf("%s is called without CALL_GO: %s", export[1], line)
			}
		}
	}
}

// readSources returns the concatenated contents of the files that match a pattern.
func readSources(t *testing.T, pattern string) string {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	if err != nil || len(paths) == 0 {
		t.Fatalf("no files match %s: %v", pattern, err)
	}
	var all strings.Builder
	for _, path := range paths {
		all.WriteString(readText(t, path))
	}
	return all.String()
}

// threadsWaitingIn returns the threads of a process that wait in a system call made by the code of a
// library. The Go runtime makes its system calls directly, and not through the C library.
func threadsWaitingIn(t *testing.T, pid int, library string) (threads []int) {
	t.Helper()
	var codeStart, codeEnd uint64
	for line := range strings.Lines(readText(t, fmt.Sprintf("/proc/%d/maps", pid))) {
		if strings.Contains(line, " r-xp ") && strings.HasSuffix(line, "/"+filepath.Base(library)+"\n") {
			if _, err := fmt.Sscanf(line, "%x-%x", &codeStart, &codeEnd); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, thread := range listThreads(t, pid) {
		// The last field is the program counter. There is none if the thread is running or has ended.
		call, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/syscall", pid, thread))
		lastField := string(call[bytes.LastIndexByte(call, ' ')+1:])
		if counter, err := strconv.ParseUint(strings.TrimSpace(lastField), 0, 64); err == nil && codeStart <= counter && counter < codeEnd {
			threads = append(threads, thread)
		}
	}
	return threads
}

func listThreads(t *testing.T, pid int) (threads []int) {
	t.Helper()
	entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		thread, _ := strconv.Atoi(entry.Name()) // All entries are numbers.
		threads = append(threads, thread)
	}
	return threads
}

// blockedSignals returns the signal mask of a thread, or 0 if the thread has ended.
func blockedSignals(t *testing.T, pid, thread int) (mask uint64) {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/status", pid, thread))
	if err != nil {
		return 0
	}
	_, rest, _ := strings.Cut(string(status), "\nSigBlk:")
	if _, err := fmt.Sscanf(rest, "%x", &mask); err != nil {
		t.Fatal(err)
	}
	return mask
}

func readText(t *testing.T, path string) string {
	t.Helper()
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(raw)
}
