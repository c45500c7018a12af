package proxy

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/internal/testkit/testenv"
)

// startNginx starts Debian's nginx with one https server that has these directives, and returns its address.
// The names of files are relative to dir.
func startNginx(t *testing.T, dir, directives string) (addr string) {
	t.Helper()
	testenv.RequireCommand(t, "nginx")
	port, err := freeport.Take()
	must(t, err)
	addr = fmt.Sprint("127.0.0.1:", port)
	file := filepath.Join(dir, "nginx.conf")
	must(t, os.WriteFile(file, fmt.Appendf(nil, `
		daemon off; master_process off; pid nginx.pid; events {}
		http {
			access_log off;
			client_body_temp_path a; proxy_temp_path b; fastcgi_temp_path c; uwsgi_temp_path d; scgi_temp_path e;
			server { listen %s ssl; %s }
		}`, addr, directives), 0o600))
	output := &logtest.Buffer{}
	cmd := exec.CommandContext(t.Context(), "nginx", "-e", "stderr", "-p", dir+"/", "-c", file) //nolint:gosec // the test's own file
	cmd.Stdout, cmd.Stderr = output, output
	must(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() })
	eventually(t, func() error {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
		if err != nil {
			return fmt.Errorf("%w; nginx says %s", err, output)
		}
		return conn.Close()
	})
	return addr
}
