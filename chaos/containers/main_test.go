//go:build chaos

package containers

import (
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/logging"
)

// requireVar names the environment variable that turns a skip into a failure.
const requireVar = "ORTHANC_OAUTH_REQUIRE_REAL"

// These flags configure a run.
var (
	backendFlag  = flag.String("chaos.backend", "gossip", "gossip, redis or memory")
	faultsFlag   = flag.Int("chaos.faults", 0, "inject at least this many faults; 0: as many as fit into chaos.duration")
	durationFlag = flag.Duration("chaos.duration", 100*time.Second, "begin no storm after this long, unless chaos.faults says how many faults there shall be")
	quietFlag    = flag.Duration("chaos.quiet", 32*time.Second, "length of the initial period without faults, which serves as the baseline")
	seedFlag     = flag.Uint64("chaos.seed", 0, "replay this schedule; 0: a new one, which is printed")
	projectFlag  = flag.String("chaos.project", fmt.Sprintf("oauth-chaos-%d", os.Getpid()), "name of the Compose project, which the tests create and remove")
	verdictFlag  = flag.String("chaos.verdict", "", "write the verdict into this file instead of printing it")
	docsFlag     = flag.String("chaos.docs", "", "write the figures of this backend into chaos/ under this folder, and into ../chaos/figures.md")
)

func TestMain(m *testing.M) {
	flag.Parse()
	logging.Disable() // The suite's own Redis client would print each failed connection between the faults.
	os.Exit(m.Run())
}

func requireReal() bool { return os.Getenv(requireVar) != "" }

func requireEngine(t *testing.T) *containerEngine {
	t.Helper()
	engine, err := newContainerEngine(t.Context(), nil)
	if err != nil && !requireReal() {
		t.Skipf("SKIPPED, nothing was run: %v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return engine
}

func mustRunDocker(t *testing.T, engine *containerEngine, args ...string) string {
	t.Helper()
	out, err := engine.runDocker(t.Context(), args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}
