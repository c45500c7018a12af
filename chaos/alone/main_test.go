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

// insideVar is set in the process that runs in its own network namespace.
const insideVar = "ORTHANC_OAUTH_ALONE"

func TestMain(m *testing.M) {
	flag.Parse()
	if os.Getenv(insideVar) == "" {
		os.Exit(rerunInNamespace())
	}
	_ = flag.Set("test.parallel", "100") // rows mostly wait
	os.Exit(m.Run())
}

// These are the addresses in the namespace. remoteAddr is not loopback, so proxy settings apply to
// it. silentDNS and goodDNS are the name servers, and silentDNS never responds.
const remoteAddr, silentDNS, goodDNS = "198.18.0.1", "127.0.0.2", "127.0.0.1"

// rerunInNamespace runs this program again in new namespaces, where no packet gets out and
// /etc/resolv.conf can be replaced. It removes the environment variables that name this machine's
// proxies or certificates.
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
	runtime.LockOSThread() // Pdeathsig is sent when the thread that started the process exits
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Run(); err != nil {
		fmt.Fprintln(os.Stderr, "in a network of its own:", err)
		return 1
	}
	return 0
}
