//go:build chaos

package resend

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

// postgres is a PostgreSQL server on loopback.
type postgres struct {
	programs string // the folder of its programs
	port     int
}

func startPostgres(t *testing.T, fleet *proctest.Fleet) *postgres {
	t.Helper()
	installed, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres") // The pattern is valid.
	if len(installed) == 0 {
		testenv.SkipOrFail(t, "needs Debian's package postgresql")
	}
	port, err := freeport.Take()
	must(t, err)
	db := &postgres{programs: filepath.Dir(installed[0]), port: port}
	data, err := os.MkdirTemp("", "orthanc-oauth-postgres-") //nolint:usetesting // The user postgres cannot enter t.TempDir.
	must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(data) })
	if os.Geteuid() == 0 {
		must(t, exec.CommandContext(t.Context(), "chown", "postgres", data).Run())
	}

	initdb := db.start(t, fleet, data, "initdb", "--no-sync", "--auth=trust", "--username=postgres", data)
	if <-initdb.Done(); initdb.ExitCode() != 0 {
		t.Fatal(initdb.Log(4 << 10))
	}
	server := db.start(t, fleet, data, "postgres", "-D", data, "-k", data, "-h", "127.0.0.1", "-p", strconv.Itoa(port), "-c", "fsync=off")
	t.Cleanup(func() {
		_ = server.Signal(syscall.SIGQUIT) // After SIGTERM, the server would wait for its clients.
		<-server.Done()
	})
	must(t, proctest.Eventually(t.Context(), time.Minute, func(ctx context.Context) error {
		_, err := db.queryNumber(ctx, "SELECT 1")
		return err
	}))
	return db
}

// start runs one of PostgreSQL's programs, which refuse to run as root.
func (db *postgres) start(t *testing.T, fleet *proctest.Fleet, dir, program string, args ...string) *proctest.Process {
	t.Helper()
	command := append([]string{filepath.Join(db.programs, program)}, args...)
	if os.Geteuid() == 0 {
		command = append([]string{"setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "--pdeathsig=keep"}, command...)
	}
	process, err := fleet.Start(proctest.Spec{Name: program, Path: command[0], Args: command[1:], Dir: dir})
	must(t, err)
	return process
}

func (db *postgres) queryNumber(ctx context.Context, query string) (float64, error) {
	out, err := exec.CommandContext(ctx, filepath.Join(db.programs, "psql"),
		"-X", "-h", "127.0.0.1", "-p", strconv.Itoa(db.port), "-U", "postgres", "-Atc", query).CombinedOutput()
	if err != nil {
		return 0, fmt.Errorf("%s: %w: %s", query, err, out)
	}
	return strconv.ParseFloat(strings.TrimSpace(string(out)), 64)
}

// orthancSettings returns the section "PostgreSQL" of Orthanc's configuration.
func (db *postgres) orthancSettings() map[string]any {
	return map[string]any{
		"EnableIndex": true, "Lock": false, "IndexConnectionsCount": 4,
		"Host": "127.0.0.1", "Port": db.port, "Database": "postgres", "Username": "postgres",
	}
}
