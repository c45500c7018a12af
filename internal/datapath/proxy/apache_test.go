package proxy

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/internal/testkit/testenv"
)

// startApache starts Debian's Apache with these directives and returns its address.
func startApache(t *testing.T, directives string, modules ...string) (addr string) {
	t.Helper()
	testenv.RequireCommand(t, "apache2")
	port, err := freeport.Take()
	must(t, err)
	addr = fmt.Sprint("127.0.0.1:", port)
	dir := t.TempDir()
	conf := []string{
		"ServerRoot " + dir, "PidFile pid", "ErrorLog /dev/stderr", "Listen " + addr, "ServerName archive.example",
		"User nobody", "Group nogroup", // used only if root starts Apache
	}
	for _, m := range append(modules, "mpm_event", "authz_core") {
		conf = append(conf, fmt.Sprintf("LoadModule %s_module /usr/lib/apache2/modules/mod_%[1]s.so", m))
	}
	file := filepath.Join(dir, "conf")
	must(t, os.WriteFile(file, []byte(strings.Join(conf, "\n")+"\n"+directives), 0o600))
	output := &logtest.Buffer{}
	cmd := exec.CommandContext(t.Context(), "apache2", "-X", "-f", file) //nolint:gosec // the test's own file
	cmd.Stdout, cmd.Stderr = output, output
	must(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() })
	eventually(t, func() error {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
		if err != nil {
			return fmt.Errorf("%w; apache says %s", err, output)
		}
		return conn.Close()
	})
	return addr
}
