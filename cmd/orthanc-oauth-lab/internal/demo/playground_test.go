package demo

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/testkit/waitfor"
)

const playgroundConfig = "../../../../deploy/playground/orthanc.json"

// configOnFreePorts returns a copy of the playground's configuration in which free ports replace the default
// ones, so that the test can run next to a playground. The replacer does the same to any other text.
func configOnFreePorts(t *testing.T) (file string, ports playgroundPorts, replacer *strings.Replacer) {
	t.Helper()
	raw, err := os.ReadFile(playgroundConfig)
	if err != nil {
		t.Fatal(err)
	}
	ports = defaultPlaygroundPorts()
	all := []*int{&ports.control, &ports.provider, &ports.archive}
	for i := range initialInstances {
		all = append(all, &ports.http[i], &ports.gossip[i], &ports.dicomweb[i])
	}
	var replacements []string
	for _, port := range all {
		free, err := freeport.Take()
		if err != nil {
			t.Fatal(err)
		}
		replacements = append(replacements, strconv.Itoa(*port), strconv.Itoa(free))
		*port = free
	}
	replacer = strings.NewReplacer(replacements...)
	file = filepath.Join(t.TempDir(), "orthanc.json")
	if err := os.WriteFile(file, []byte(replacer.Replace(string(raw))), 0o600); err != nil {
		t.Fatal(err)
	}
	return file, ports, replacer
}

// playgroundUser reads the output of a running playground, and pastes the commands of the tutorial.
type playgroundUser struct {
	t         *testing.T
	ports     playgroundPorts
	out       *logtest.Buffer
	opts      PlaygroundOptions
	checkout  string // the folder in which the commands run
	movePorts *strings.Replacer
	victim    string       // the instance that the playground says to kill
	stop      func() error // acts like Ctrl-C
}

func startPlayground(t *testing.T, backend string, withSidecars bool) *playgroundUser {
	t.Helper()
	requireTools(t)
	testenv.RequireCommand(t, "curl")
	binary, plugin := fleettest.RequireProduct(t)
	config, ports, movePorts := configOnFreePorts(t)
	u := &playgroundUser{t: t, ports: ports, movePorts: movePorts, checkout: t.TempDir(), out: new(logtest.Buffer)}
	u.opts = PlaygroundOptions{
		Config: config, Backend: backend, Sidecars: withSidecars, Plugin: plugin, Binary: binary,
		Command: "build/orthanc-oauth", Link: filepath.Join(u.checkout, "build", "playground"), Out: u.out,
	}
	if err := linkFolder("the folder of a killed playground", u.opts.Link); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(binary, filepath.Join(u.checkout, u.opts.Command)); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		done <- runPlayground(ctx, u.opts, ports)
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
	u.victim = regexp.MustCompile(`/kill/(\S+)`).FindStringSubmatch(u.out.String())[1]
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

// paste runs the commands below a heading of the tutorial in a new shell, behind a proxy that does not work. It checks
// how often their output matches a pattern.
func (u *playgroundUser) paste(heading, pattern string, count int) {
	u.t.Helper()
	commands := u.movePorts.Replace(tutorialCommands(u.t, heading, u.opts.Sidecars))
	commands = strings.ReplaceAll(commands, instanceName(tutorialLeader)+"\n", u.victim+"\n")
	shell := exec.CommandContext(u.t.Context(), "sh", "-c", commands) //nolint:gosec // The commands are those of the tutorial.
	shell.Dir = u.checkout
	shell.Env = append(shell.Environ(), "http_proxy=http://"+loopback(u.ports.control))
	out, err := shell.CombinedOutput() // A send to the killed instance is meant to fail.
	if got := len(regexp.MustCompile(pattern).FindAll(out, -1)); got != count {
		u.t.Fatalf("step %s: want %q %d times, got it %d times (error: %v) in\n%s\n%s", heading, pattern, count, got, err, out, u.out)
	}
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

// awaitCleanFlags waits until every gossip member sees that the last instance needs no attention. After a kill, that
// instance may have announced its unchecked entry just before the playground acknowledged it. The correction takes up
// to 20 s, which a reader spends between two steps. If the instance stopped earlier, the others would keep the old flags.
func (u *playgroundUser) awaitCleanFlags() {
	u.t.Helper()
	token, _ := os.ReadFile(filepath.Join(u.opts.Link, adminTokenFile)) // Only sidecars have one.
	err := proctest.Eventually(u.t.Context(), waitfor.HangTimeout, func(ctx context.Context) error {
		var id string // A killed process can still be listed under the same name.
		for _, port := range slices.Backward(u.ports.http[:]) {
			var response struct{ Data diagnosis.ClusterStatus }
			admin := proctest.Client{Base: "http://" + loopback(port), Token: string(token), HTTP: http.DefaultClient}
			if err := admin.Get(ctx, "/dicomweb-oauth/cluster", &response); err != nil {
				return err
			}
			view := response.Data
			i := slices.IndexFunc(view.Members, func(m diagnosis.MemberStatus) bool { return m.ID == id || id == "" && m.Self })
			if i < 0 || view.Members[i].Flags == nil || view.Members[i].Attention != "" {
				return fmt.Errorf("%s sees the members %+v", view.Self, view.Members)
			}
			id = view.Members[i].ID
		}
		return nil
	})
	if err != nil {
		u.t.Fatal(err)
	}
}

// wantNothingLeft stops the playground, and checks that its processes, ports and files are gone.
func (u *playgroundUser) wantNothingLeft() {
	u.t.Helper()
	folder, err := os.Readlink(u.opts.Link)
	if err != nil {
		u.t.Fatal(err)
	}
	if err := u.stop(); err != nil {
		u.t.Error(err)
	}
	for _, match := range regexp.MustCompile(`\(process (\d+)\)`).FindAllStringSubmatch(u.out.String(), -1) {
		pid, _ := strconv.Atoi(match[1])
		if process, err := os.FindProcess(pid); err == nil && process.Signal(syscall.Signal(0)) == nil {
			u.t.Errorf("process %d is still running", pid)
		}
	}
	if err := u.ports.checkFree(u.t.Context(), true); err != nil {
		u.t.Error(err)
	}
	for _, path := range []string{folder, u.opts.Link} {
		if _, err := os.Lstat(path); err == nil {
			u.t.Errorf("%s still exists", path)
		}
	}
}

func TestPlayground_TheTutorialShowsTheSharing(t *testing.T) {
	for backend, requests := range map[string]struct{ atFirst, afterRestart int }{gossipBackend: {1, 1}, redisBackend: {1, 1}, memoryBackend: {3, 4}} {
		for kind, withSidecars := range map[string]bool{"orthancs": false, "sidecars": true} {
			t.Run(backend+"/"+kind, func(t *testing.T) {
				u := startPlayground(t, backend, withSidecars)
				u.paste("1.", "HTTP 200", 3)
				u.wantCounts(3, requests.atFirst)
				u.paste("2.", " idp ", requests.atFirst)
				if backend == gossipBackend {
					u.paste("2.", " "+u.victim+"\n", 3) // The victim is the leader.
				}
				u.paste("Open the web page", "(?m)^http://.*/dicomweb-oauth/ui/", 1)
				u.paste("3.", "HTTP 200", 2)
				u.wantCounts(5, requests.atFirst)
				u.paste("4.", "HTTP 200", 3)
				u.wantCounts(8, requests.afterRestart)
				u.paste("5.", "(?s)cache_errors_total.*cache_hits_total.*cache_misses_total.*token_acquisitions_total", 1)
				if backend == gossipBackend {
					u.awaitCleanFlags()
				}
				u.paste("6.", `No check failed, but .*`+loopback(u.ports.http[2])+`.* cannot share tokens .* CacheBackend is memory there(, and orthanc-3 is disconnected from gossip)?\.`, 1)
				u.wantCounts(8, requests.afterRestart+1)
				u.wantNothingLeft()
			})
		}
	}
}

func TestPlayground_SidecarsRequireTheirLogins(t *testing.T) {
	u := startPlayground(t, memoryBackend, true)
	for port, path := range map[int]string{u.ports.http[0]: "/dicomweb-oauth/servers", u.ports.dicomweb[0]: "/archive/studies"} {
		anonymous := proctest.Client{Base: "http://" + loopback(port), HTTP: http.DefaultClient}
		if err := anonymous.Get(t.Context(), path, nil); !strings.Contains(fmt.Sprint(err), "401") {
			t.Errorf("%s without a login: got %v", path, err)
		}
	}
	token, err := os.ReadFile(filepath.Join(u.opts.Link, adminTokenFile))
	if err != nil || strings.Contains(u.out.String(), string(token)) {
		t.Errorf("the admin token must be only in its file: %v", err)
	}
}

func TestPlayground_NamesAPortInUse(t *testing.T) {
	_, ports, _ := configOnFreePorts(t)
	var lc net.ListenConfig
	conn, err := lc.ListenPacket(t.Context(), "udp", loopback(ports.gossip[2]))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := ports.checkFree(t.Context(), false); !strings.Contains(fmt.Sprint(err), fmt.Sprint("UDP port ", ports.gossip[2])) {
		t.Errorf("got %v", err)
	}
	listener, err := lc.Listen(t.Context(), "tcp", loopback(ports.http[1]))
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if err := ports.checkFree(t.Context(), false); !strings.Contains(fmt.Sprint(err), fmt.Sprint("TCP port ", ports.http[1])) {
		t.Errorf("got %v", err)
	}
}
