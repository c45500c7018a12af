//go:build chaos

package alone

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
)

var slowFlag = flag.Bool("alone.slow", false, "also the rows that take minutes")

// insideVar is set in the process that has a network of its own.
const insideVar = "ORTHANC_OAUTH_ALONE"

func TestMain(m *testing.M) {
	flag.Parse()
	if os.Getenv(insideVar) == "" {
		os.Exit(rerunInNamespace())
	}
	_ = flag.Set("test.parallel", "100") // rows mostly wait
	os.Exit(m.Run())
}

// The network: an address that no proxy setting takes for this machine's own, and two name
// servers, of which the first never answers.
const remoteAddr, silentDNS, goodDNS = "198.18.0.1", "127.0.0.2", "127.0.0.1"

// rerunInNamespace runs this program again where no packet gets out, /etc/resolv.conf can be replaced,
// and no variable names a proxy or certificates of this machine.
func rerunInNamespace() int {
	const prepare = `mount --make-rprivate / && mount -t tmpfs none /mnt &&
		printf 'nameserver ` + silentDNS + `\nnameserver ` + goodDNS + `\n' >/mnt/names && mount --bind /mnt/names /etc/resolv.conf &&
		ip link set lo up && ip address add ` + remoteAddr + `/32 dev lo && exec "$0" "$@"`
	args := append([]string{"--net", "--mount", "sh", "-c", prepare}, os.Args...)
	if os.Geteuid() != 0 {
		args = append([]string{"--map-root-user"}, args...)
	}
	cmd := exec.CommandContext(context.Background(), "unshare", args...)
	cmd.Env = []string{insideVar + "=1", "PATH=" + os.Getenv("PATH")}
	for _, variable := range os.Environ() {
		if strings.HasPrefix(variable, "ORTHANC_OAUTH_") {
			cmd.Env = append(cmd.Env, variable)
		}
	}
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	runtime.LockOSThread() // Pdeathsig comes when the thread ends that started the process
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Run(); err != nil {
		fmt.Fprintln(os.Stderr, "in a network of its own:", err)
		return 1
	}
	return 0
}
