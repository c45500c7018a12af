// Package fleettest ties the processes of proctest to a test: it skips the test if a program is
// missing, and ends the processes with the test. It is a separate package because the demo uses
// proctest, and no program may link the testing package.
package fleettest

import (
	"context"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/testenv"
)

// logTailBytes is how much of each process's log a failed test prints.
const logTailBytes = 8 << 10

// New returns a fleet that is closed when the test ends. If the test fails, it prints the end of
// each process's log. The fleet does not use the test's context, because that context is cancelled
// before the cleanup reads the logs. With -short, New skips the test.
func New(t testing.TB) *proctest.Fleet {
	t.Helper()
	testenv.RequireFullRun(t, testenv.RealProcesses)
	fleet, err := proctest.New(context.WithoutCancel(t.Context()), proctest.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			for _, p := range fleet.Processes() {
				t.Logf("end of the log of %s:\n%s", p.Name, p.Log(logTailBytes))
			}
		}
		fleet.Close()
	})
	return fleet
}

// FindTools returns the installed programs. With -short, it skips the test instead, so that the
// tests of make test do not depend on what is installed.
func FindTools(t testing.TB) proctest.Tools {
	t.Helper()
	testenv.RequireFullRun(t, testenv.InstalledPrograms)
	return proctest.FindTools()
}

// RequireOrthanc returns the installed programs. It calls testenv.SkipOrFail if Orthanc, its
// DICOMweb plugin or the sample images are missing.
func RequireOrthanc(t testing.TB) proctest.Tools {
	t.Helper()
	tools := FindTools(t)
	if missing := tools.MissingPackages(false); len(missing) > 0 {
		testenv.SkipOrFail(t, "these packages are not installed: %v", missing)
	}
	return tools
}

// StartPostgres starts a database that is closed when the test ends. It calls testenv.SkipOrFail if
// PostgreSQL is not installed.
func StartPostgres(t testing.TB, fleet *proctest.Fleet) *proctest.Postgres {
	t.Helper()
	database, err := fleet.StartPostgres(t.Context())
	if errors.Is(err, proctest.ErrNoPostgres) {
		testenv.SkipOrFail(t, "%v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(database.Close)
	return database
}

// UsersLine returns a line for a sidecar's users file. The hash has the lowest accepted number of
// iterations, because every restarted sidecar verifies it again.
func UsersLine(user, password string) (string, error) {
	const iterations = 10_000
	salt := make([]byte, 16)
	rand.Read(salt)
	sum, err := pbkdf2.Key(sha256.New, password, salt, iterations, sha256.Size)
	encode := func(b []byte) string {
		return strings.ReplaceAll(base64.RawStdEncoding.EncodeToString(b), "+", ".")
	}
	return fmt.Sprintf("%s:$pbkdf2-sha256$%d$%s$%s\n", user, iterations, encode(salt), encode(sum)), err
}
