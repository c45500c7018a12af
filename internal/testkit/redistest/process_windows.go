package redistest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"

	"orthanc-oauth/internal/testkit/testenv"
)

// process is one run of the Linux redis-server, started from Wine. Redis has no Windows version.
// Wine can start a Linux program, but can neither signal it nor wait for it. Shell scripts do that,
// and report through files in dir.
type process struct{ dir string }

// linuxPrograms is where Wine finds the programs that scripts/with-wine has unpacked.
const linuxPrograms = `Z:\usr\bin\`

// superviseScript runs the server, whose process id is in the file "pid" until it has ended. If the
// test crashes, the server ends when Wine's folder is deleted.
const superviseScript = `
redis-server "$@" >log 2>&1 &
server=$!
echo $server >pid
(while [ -e pid ]; do sleep 1; done; kill -KILL $server) &
touch started
wait $server
kill $!
rm pid
touch ended`

func requireRedisServer(t testing.TB) {
	t.Helper()
	testenv.RequireFullRun(t, testenv.InstalledPrograms)
	if _, err := os.Stat(linuxPrograms + "redis-server"); err != nil {
		testenv.SkipOrFail(t, "needs the Linux redis-server that scripts/with-wine provides")
	}
}

// socketIn returns "", because Wine has no Unix sockets.
func socketIn(string) string { return "" }

// translatePath turns an absolute Windows path into the Linux path under which the server finds the
// file. It returns any other argument unchanged.
func translatePath(arg string) string {
	if !filepath.IsAbs(arg) {
		return arg
	}
	return os.Getenv("WINEPREFIX") + "/dosdevices/" + strings.ToLower(arg[:1]) + filepath.ToSlash(arg[1:])
}

func startProcess(args []string) (*process, error) {
	dir, err := os.MkdirTemp("", "redis-process")
	if err != nil {
		return nil, err
	}
	linuxArgs := make([]string, len(args))
	for i, arg := range args {
		linuxArgs[i] = translatePath(arg)
	}
	p := &process{dir}
	return p, p.runScript(superviseScript, "started", linuxArgs...)
}

// kill ends the process, waits for that, and returns the process's output.
func (p *process) kill() (output string) {
	_ = p.runScript("kill -KILL $(cat pid)", "ended")
	log, _ := os.ReadFile(filepath.Join(p.dir, "log"))
	_ = os.RemoveAll(p.dir)
	return string(log)
}

func (p *process) suspend() error { return p.signal("STOP") }

func (p *process) resume() error { return p.signal("CONT") }

func (p *process) signal(name string) error {
	return p.runScript("kill -"+name+" $(cat pid) && touch signalled", "signalled")
}

// runScript starts a shell script in p.dir, waits until the file doneFile exists, and removes that
// file.
func (p *process) runScript(script, doneFile string, args ...string) error {
	if err := p.startShell("PATH=/usr/bin; exec </dev/null >/dev/null 2>&1; "+script, args); err != nil {
		return err
	}
	for deadline := time.Now().Add(startTimeout); os.Remove(filepath.Join(p.dir, doneFile)) != nil; time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			return fmt.Errorf("redis-server was not %s within %v", doneFile, startTimeout)
		}
	}
	return nil
}

// startShell starts a Linux shell in p.dir. It cannot use os.StartProcess: for a Linux program, Wine
// returns arbitrary numbers as handles, and closing them would close files or sockets of the test.
func (p *process) startShell(script string, args []string) error {
	line := windows.ComposeCommandLine(append([]string{"dash", "-c", script, "dash"}, args...))
	startup := windows.StartupInfo{Cb: uint32(unsafe.Sizeof(windows.StartupInfo{}))}
	return windows.CreateProcess(windows.StringToUTF16Ptr(linuxPrograms+"dash"), windows.StringToUTF16Ptr(line),
		nil, nil, false, 0, nil, windows.StringToUTF16Ptr(p.dir), &startup, new(windows.ProcessInformation))
}
