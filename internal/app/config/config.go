package config

import (
	"fmt"
	"log/slog"
	"time"

	"orthanc-oauth/internal/util/safefile"
)

// Backends that CacheBackend selects.
const (
	BackendMemory = "memory"
	BackendRedis  = "redis"
	BackendGossip = "gossip"
)

// Options says how a configuration is read.
type Options struct {
	// Sidecar reads and demands the keys of orthanc-oauth serve. Without it they
	// are ignored, so that it and the plugin can share a file.
	Sidecar bool
	// Expand replaces variables: as Orthanc does in the text of its files, which has done so
	// already in what it gives to a plugin; a sidecar's ${VAR} and ${VAR:-default} in strings.
	Expand bool
	// Getenv looks an environment variable up; os.LookupEnv when nil.
	Getenv func(string) (string, bool)
	// From are the files and folders that it was read from, none where it came by a pipe.
	// Relative file names may start at the first.
	From []string
	// Elsewhere says that whom the configuration is for has another working directory, as
	// Orthanc has when it is checked.
	Elsewhere bool
	// Files reads what the configuration names. A process that parses again has one for
	// all; nil for a new one.
	Files *safefile.Steady
}

// Config is a validated configuration. It may be printed: secrets in it are
// SecretRefs.
type Config struct {
	Idle            string // why there is nothing to run: no section, or one that is off; else ""
	Backend         string `key:"CacheBackend"` // BackendMemory, BackendRedis or BackendGossip
	Redis           Redis  // set if Backend is BackendRedis
	Gossip          Gossip // set if Backend is BackendGossip
	AllowInsecure   bool
	EncryptionKey   SecretRef // LoadKey; not set: client secrets alone seal
	Proxy           Proxy
	SecurityLog     string        // "inline", "stdout" or a path
	AssumedLifetime time.Duration `key:"AssumedLifetimeSeconds"`
	Sidecar         Sidecar       // set if Options.Sidecar
	Servers         []Server      // enabled ones, in the file's order
	Disabled        []string      // names of the servers left out
	LogLevel        slog.Level
	EnableMetrics   bool
	Resend          bool // what has failed, without being asked for
	RateLimit       RateLimit
	Warnings        []Warning
	Degraded        []string         // what an operator should mend: status says degraded because of it
	Obeyed          []safefile.File  // what decides what a process does: its configuration, and what that names
	Files           *safefile.Steady // reads them
	Orthanc         Orthanc          // zero in a file that holds only the section

	effective any
	settings  settingsSnapshot // see Compare
}

// Redacted returns the effective configuration: canonical keys, defaults filled
// in, secrets replaced. It encodes to JSON that Parse reads.
func (c *Config) Redacted() any { return c.effective }

// RateLimit bounds the POST requests to our own routes.
type RateLimit struct {
	Requests   int           `key:"RateLimitRequests"` // in one Window; 0 for no limit
	Window     time.Duration `key:"RateLimitWindowSeconds"`
	PerAddress bool          // each remote address for itself: Orthanc's callbacks see none, the sidecar does
}

// Proxy bounds the data path.
type Proxy struct {
	Timeout          time.Duration `key:"TimeoutSeconds"` // total transfer time registered with DICOMweb
	ReplayBytes      int64
	ReplayTotalBytes int64
	TimeoutIsSet     bool // the operator has set Timeout
}

// How the proxy divides what it keeps of all bodies (internal/app/proxy, budget): a body
// gets replayMinShare of all there is, and beyond that a share.
const (
	replayShareDivisor = 6
	replayMinShare     = 3 << 20
)

func readProxy(c *checker, e jsonObject, p *Proxy) {
	e.decode(p)
	if p.ReplayTotalBytes < p.ReplayBytes {
		c.addInvalidValue(e.path.child("ReplayTotalBytes"), fmt.Sprint(p.ReplayTotalBytes), fmt.Sprintf("at least ReplayBytes (%d)", p.ReplayBytes))
	} else if share := max(p.ReplayTotalBytes/replayShareDivisor, replayMinShare); p.ReplayBytes > share {
		c.warn(e.path.child("ReplayBytes"), "is more than the %d that one body gets of ReplayTotalBytes, a sixth of it; raise that to %d",
			share, p.ReplayBytes*replayShareDivisor)
	}
}

// Resilience tightens retries of token requests and adds a circuit breaker. Its
// values lie within the built-in limits already.
type Resilience struct {
	CircuitBreakerEnabled          bool
	CircuitBreakerFailureThreshold int
	CircuitBreakerTimeout          time.Duration
	RetryMaxAttempts               int    // the first included
	RetryStrategy                  string // "fixed", "linear" or "exponential"
	RetryInitialDelay              time.Duration
	RetryMultiplier                float64
	RetryMaxDelay                  time.Duration
	RetryIncrement                 time.Duration
}

// The limits that a configuration may tighten and not loosen: a token request
// has two retries at most within a flight's budget, and hammering the provider
// is what the fleet's shared backoff prevents.
const (
	maxAttempts = 3
	minDelay    = 250 * time.Millisecond
)

func readResilience(c *checker, e jsonObject) (r Resilience) {
	e.decode(&r)
	const tightens = "found %v, used as %v: these settings tighten the built-in limits only"
	if r.RetryMaxAttempts > maxAttempts {
		c.warn(e.path.child("RetryMaxAttempts"), tightens, r.RetryMaxAttempts, maxAttempts)
		r.RetryMaxAttempts = maxAttempts
	}
	atLeast := func(key string, delay *time.Duration) {
		if *delay < minDelay {
			c.warn(e.path.child(key), tightens, *delay, minDelay)
			*delay = minDelay
		}
	}
	atLeast("CircuitBreakerTimeout", &r.CircuitBreakerTimeout)
	atLeast("RetryInitialDelay", &r.RetryInitialDelay)
	atLeast("RetryMaxDelay", &r.RetryMaxDelay)
	return r
}

// Budget is how many tokens a server's client may ask for, as package tokens has it.
type Budget struct {
	PerDay      int // of UTC; 0: no limit
	PerMonth    int
	WarnPercent int
	AtLimit     string // "warn" or StopEarlyRefresh
}

// StopEarlyRefresh has tokens used to their end from Budget.WarnPercent on.
const StopEarlyRefresh = "stop-early-refresh"
