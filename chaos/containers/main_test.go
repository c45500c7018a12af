//go:build chaos

package containers

import (
	"flag"
	"os"
	"testing"
	"time"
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
	docsFlag     = flag.String("chaos.docs", "", "write the figures of this backend into figures.md and chaos/ under this folder")
)

func TestMain(m *testing.M) {
	flag.Parse()
	os.Exit(m.Run())
}

func requireReal() bool { return os.Getenv(requireVar) != "" }
