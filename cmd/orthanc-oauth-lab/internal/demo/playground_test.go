package demo

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/testkit/waitfor"
)

const playgroundConfig = "../../../../deploy/playground/orthanc.json"

// configOnFreePorts returns a copy of the playground's configuration in which free ports replace the default
// ones, so that the test can run next to a playground.
func configOnFreePorts(t *testing.T) (file string, ports playgroundPorts) {
	t.Helper()
	raw, err := os.ReadFile(playgroundConfig)
	if err != nil {
		t.Fatal(err)
	}
	ports = defaultPlaygroundPorts()
	all := []*int{&ports.control, &ports.provider, &ports.archive}
	for i := range initialInstances {
		all = append(all, &ports.http[i], &ports.gossip[i])
	}
	var replacements []string
	for _, port := range all {
		free, err := freeport.Take()
		if err != nil {
			t.Fatal(err)
		}
		replacements = append(replacements, loopback(*port), loopback(free))
		*port = free
	}
	file = filepath.Join(t.TempDir(), "orthanc.json")
	if err := os.WriteFile(file, []byte(strings.NewReplacer(replacements...).Replace(string(raw))), 0o600); err != nil {
		t.Fatal(err)
	}
	return file, ports
}

// playgroundUser reads the output of a running playground, and pastes its commands.
type playgroundUser struct {
	t     *testing.T
	ports playgroundPorts
	out   *logtest.Buffer
	steps []string     // the commands of each numbered step
	stop  func() error // acts like Ctrl-C
}

func startPlayground(t *testing.T, backend string) *playgroundUser {
	t.Helper()
	requireTools(t)
	testenv.RequireCommand(t, "curl")
	binary, plugin := fleettest.RequireProduct(t)
	config, ports := configOnFreePorts(t)
	u := &playgroundUser{t: t, ports: ports, out: new(logtest.Buffer)}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		done <- runPlayground(ctx, PlaygroundOptions{Config: config, Plugin: plugin, Command: "'" + binary + "'", Backend: backend, Out: u.out}, ports)
		cancel()
	}()
	u.stop = sync.OnceValue(func() error {
		cancel()
		return <-done
	})
	t.Cleanup(func() { _ = u.stop() })
	if err := u.awaitLines(ctx, "Press Ctrl-C", 1); err != nil {
		t.Fatal(err, u.stop())
	}
	for _, step := range regexp.MustCompile(`(?m)^\d\. .*\n((?:`+commandIndent+`.*\n)+)`).FindAllStringSubmatch(u.out.String(), -1) {
		u.steps = append(u.steps, step[1])
	}
	return u
}

func (u *playgroundUser) awaitLines(ctx context.Context, text string, count int) error {
	return proctest.Eventually(ctx, waitfor.HangTimeout, func(context.Context) error {
		if out := u.out.String(); strings.Count(out, text) < count {
			return fmt.Errorf("want %q %d times in\n%s", text, count, out)
		}
		return nil
	})
}

// paste runs the commands of a step in a new shell, and returns their output.
func (u *playgroundUser) paste(number int) string {
	u.t.Helper()
	out, err := exec.CommandContext(u.t.Context(), "sh", "-ec", u.steps[number-1]).CombinedOutput() //nolint:gosec // The playground has printed the commands.
	if err != nil {
		u.t.Fatalf("step %d: %v\n%s\n%s", number, err, out, u.out)
	}
	return string(out)
}

// wantCounts waits for a number of uploads, and checks how many token requests they have needed.
func (u *playgroundUser) wantCounts(uploads, tokenRequests int) {
	u.t.Helper()
	if err := u.awaitLines(u.t.Context(), "stored the study", uploads); err != nil {
		u.t.Fatal(err)
	}
	if got := strings.Count(u.out.String(), "TOKEN REQUEST"); got != tokenRequests {
		u.t.Fatalf("%d token requests after %d uploads, want %d:\n%s", got, uploads, tokenRequests, u.out)
	}
}

// wantNothingLeft stops the playground, and checks that its processes, ports and files are gone.
func (u *playgroundUser) wantNothingLeft() {
	u.t.Helper()
	if err := u.stop(); err != nil {
		u.t.Error(err)
	}
	for _, match := range regexp.MustCompile(`\(process (\d+)\)`).FindAllStringSubmatch(u.out.String(), -1) {
		pid, _ := strconv.Atoi(match[1])
		if process, err := os.FindProcess(pid); err == nil && process.Signal(syscall.Signal(0)) == nil {
			u.t.Errorf("process %d is still running", pid)
		}
	}
	if err := u.ports.checkFree(u.t.Context()); err != nil {
		u.t.Error(err)
	}
	folder := regexp.MustCompile(`Logs: (.*)`).FindStringSubmatch(u.out.String())[1]
	if _, err := os.Stat(folder); err == nil {
		u.t.Errorf("%s still exists", folder)
	}
}

func TestPlayground_ItsCommandsShowTheSharing(t *testing.T) {
	for backend, requests := range map[string]struct{ atFirst, afterRestart int }{gossipBackend: {1, 1}, redisBackend: {1, 1}, memoryBackend: {3, 4}} {
		t.Run(backend, func(t *testing.T) {
			u := startPlayground(t, backend)
			u.paste(1)
			u.wantCounts(3, requests.atFirst)
			keys := u.paste(2)
			victim := regexp.MustCompile(`/kill/(\S+)`).FindStringSubmatch(u.steps[2])[1]
			if backend == gossipBackend && strings.Count(keys, " "+victim+"\n") != initialInstances {
				t.Errorf("the playground kills %s, which is not the leader:\n%s", victim, keys)
			}
			if out := u.paste(3); !strings.Contains(out, victim+" has been killed") {
				t.Errorf("the kill prints %q", out)
			}
			u.wantCounts(4, requests.atFirst)
			u.paste(4)
			u.wantCounts(5, requests.afterRestart)
			metrics := u.paste(5)
			for _, name := range []string{"cache_hits", "cache_misses", "cache_errors", "token_acquisitions"} {
				if !strings.Contains(metrics, "orthanc_oauth_"+name+"_total{") {
					t.Errorf("no %s in\n%s", name, metrics)
				}
			}
			want := `No check failed, but .*` + loopback(u.ports.http[2]) + `.* cannot share tokens .* CacheBackend is memory`
			if out := u.paste(6); !regexp.MustCompile(want).MatchString(out) {
				t.Errorf("want %s in\n%s", want, out)
			}
			u.wantNothingLeft()
		})
	}
}

func TestPlayground_NamesAPortInUse(t *testing.T) {
	_, ports := configOnFreePorts(t)
	var lc net.ListenConfig
	conn, err := lc.ListenPacket(t.Context(), "udp", loopback(ports.gossip[2]))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := ports.checkFree(t.Context()); !strings.Contains(fmt.Sprint(err), fmt.Sprint("UDP port ", ports.gossip[2])) {
		t.Errorf("got %v", err)
	}
	listener, err := lc.Listen(t.Context(), "tcp", loopback(ports.http[1]))
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if err := ports.checkFree(t.Context()); !strings.Contains(fmt.Sprint(err), fmt.Sprint("TCP port ", ports.http[1])) {
		t.Errorf("got %v", err)
	}
}
