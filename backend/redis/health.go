package redis

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	goredis "github.com/redis/go-redis/v9"
	"github.com/sony/gobreaker/v2"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/netx/netutil"
)

// Reasons that State and the metric can name and the code decides about; the others
// stand in the table only.
const (
	reasonOK          = "ok"
	reasonUnreachable = "unreachable"
	reasonTimeout     = "timeout"
	reasonName        = "noname"
	reasonDNS         = "dns"
	reasonTLS         = "tls"
	reasonDenied      = "denied"
	reasonReadOnly    = "readonly"
	reasonOOM         = "oom"
	reasonMisconf     = "misconf"
	reasonNoReplicas  = "noreplicas"
	reasonSentinel    = "sentinel"
	reasonPool        = "pool"
	reasonForeign     = "foreign" // counted only, as the next one: Redis works
	reasonLock        = "lock"
	reasonOther       = "other"
)

// reasonTable say what an operator does about each, and how Redis's own errors for it
// begin. Order matters: the general beginnings come last.
var reasonTable = []struct {
	name, hint string
	errors     []string
}{
	{reasonUnreachable, "is Redis running, and do Host, Port and firewalls let this machine reach it? If it hangs up: does this port require SSL, is maxclients reached, is protected-mode on?", nil}, // go-redis drops what such a server says before it hangs up
	{reasonTimeout, "its host is off or a firewall drops packets; Redis hangs, is overloaded or too far away (DialTimeoutMs, ReadTimeoutMs); or SSL is set for a plain port", nil},
	{reasonName, "DNS has no address for Redis: correct Host or Addrs", nil},
	{reasonDNS, netutil.SlowDNS, nil},
	{reasonTLS, "check SSL, CAFile and ServerName against the server's certificate; set CertFile and KeyFile if it requires a client certificate", nil},
	{"noauth", "Redis requires a password: set Redis.Password", []string{"NOAUTH", "Protocol error: unauthenticated"}}, // the second: what a long command gets before AUTH
	{"wrongpass", "Redis rejects Username or Password: correct them, or the content of PasswordFile", []string{"WRONGPASS", "ERR invalid password", "ERR Client sent AUTH", "ERR AUTH"}},
	{reasonSentinel, "no Sentinel names a primary: do Addrs name Sentinels (port 26379), do they answer and accept SentinelPassword, and do they watch MasterName?", nil},
	{
		reasonDenied, "the ACL or rename-command blocks this plugin: allow the keys and channels that begin with Redis.Prefix, and the commands eval, evalsha, get, getrange, set, strlen, del, pexpire, pttl, scan, time, ping, publish, subscribe; in a cluster also cluster slots",
		[]string{"NOPERM", "The user executing the script", "ACL failure in script", "ERR unknown command"}, // the last: renamed away by a managed service
	},
	{reasonReadOnly, "this is a replica: point Host at the primary, or set Mode to sentinel or cluster", []string{"READONLY"}},
	{reasonOOM, "Redis has reached maxmemory and cannot evict keys: raise it, or choose a volatile-* policy", []string{"OOM"}},
	{reasonMisconf, "Redis cannot write its snapshot and refuses writes: look at its disk and its log", []string{"MISCONF"}},
	{reasonNoReplicas, "Redis has fewer replicas than min-replicas-to-write and refuses writes: look at its replicas", []string{"NOREPLICAS"}},
	{"loading", "Redis has just started and loads its data: wait", []string{"LOADING"}},
	{"clusterdown", "the Redis cluster has no primary for some keys, or is failing over: check its nodes if this lasts", []string{"CLUSTERDOWN", "MASTERDOWN"}},
	{"nocluster", "this Redis is not a cluster: set Mode to single", []string{"ERR This instance has cluster support disabled"}},
	{"moved", "this is one node of a cluster: set Mode to cluster", []string{"MOVED "}},
	{"wrongdb", "Redis.DB does not exist on this server (a cluster has only 0)", []string{"ERR DB index is out of range", "ERR invalid DB index", "ERR SELECT is not allowed"}},
	{"maxclients", "Redis has reached maxclients: raise it", []string{"ERR max number of clients"}},
	{reasonPool, "all connections to Redis are in use: find out why it answers slowly", nil},
	{reasonForeign, "a value under Redis.Prefix was not this plugin's, and was replaced: nothing to do", nil},
	{reasonLock, "a lock under Redis.Prefix had no expiry or a wrong type, and was taken over: find the other program that writes there", nil},
	{reasonOther, "see the error in the log", nil},
}

// Hint returns what an operator does about a reason that State names, or
// nothing.
func Hint(reason string) string {
	for _, r := range reasonTable {
		if r.name == reason {
			return r.hint
		}
	}
	return ""
}

// Reasons returns every reason that Hint knows, in order.
func Reasons() (names []string) {
	for _, r := range reasonTable {
		names = append(names, r.name)
	}
	slices.Sort(names)
	return names
}

// noSentinel is in go-redis's error when no Sentinel has named a master, whatever
// each of them said.
const noSentinel = "all sentinels specified in configuration are unreachable"

// classifyError names what an error says about Redis.
func classifyError(err error) string {
	if strings.Contains(err.Error(), noSentinel) {
		return reasonSentinel // before what the Sentinels said, which reads as if Redis had said it
	}
	if _, ok := errors.AsType[goredis.Error](err); ok {
		return classifyReply(err.Error())
	}
	_, dns := errors.AsType[*net.DNSError](err)
	switch {
	case netutil.IsUnknown(err):
		return reasonName
	case dns:
		return reasonDNS
	case errors.Is(err, goredis.ErrPoolTimeout), errors.Is(err, goredis.ErrPoolExhausted):
		return reasonPool
	case netutil.IsTLS(err):
		return reasonTLS
	case netutil.IsTimeout(err):
		return reasonTimeout
	case isNetwork(err):
		return reasonUnreachable
	}
	return classifyReply(err.Error())
}

func classifyReply(text string) string {
	for _, r := range reasonTable {
		if slices.ContainsFunc(r.errors, func(beginning string) bool { return strings.Contains(text, beginning) }) {
			return r.name
		}
	}
	return reasonOther
}

func isNetwork(err error) bool {
	_, op := errors.AsType[*net.OpError](err)
	_, system := errors.AsType[syscall.Errno](err)
	return op || system || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed)
}

// readsStillWork reports whether Redis answers reads although it failed with reason:
// the breaker stays closed then.
func readsStillWork(reason string) bool {
	return slices.Contains([]string{reasonReadOnly, reasonOOM, reasonMisconf, reasonNoReplicas, reasonDenied}, reason)
}

// errBreakerOpen says that Redis was not asked: the breaker is open.
var errBreakerOpen = errors.New("redis is away")

// Breaker: open after 3 failures in a row, one probe a second (protocol.md, Redis).
const (
	breakerFailures = 3
	breakerOpenTime = time.Second
)

// healthTracker knows how Redis is, counts its errors, and logs each reason once per
// outage: a host that is off is unreachable and silent by turns.
type healthTracker struct {
	log     *slog.Logger
	clock   *backend.Clock
	errors  *prometheus.CounterVec
	breaker *gobreaker.CircuitBreaker[struct{}]

	mu          sync.Mutex
	reason      string
	logged      map[string]bool // reasons of this outage that the log has
	changedAt   time.Duration
	readsFailed bool          // reads failed as well, so that one that works ends it
	failedKey   string        // what failed last: in a cluster, only its master may be away
	recovered   chan struct{} // signals that Redis works again
}

func newHealthTracker(cfg Config) (*healthTracker, error) {
	errs, err := backend.NewErrorCounter(cfg.Registerer)
	if err != nil {
		return nil, err
	}
	h := &healthTracker{
		log: cfg.Log, clock: cfg.Clock, errors: errs,
		reason: reasonOK, logged: map[string]bool{}, changedAt: cfg.Clock.Now(), recovered: make(chan struct{}, 1),
	}
	h.breaker = gobreaker.NewCircuitBreaker[struct{}](gobreaker.Settings{
		Name:        "redis",
		MaxRequests: 1,
		Timeout:     breakerOpenTime,
		ReadyToTrip: func(c gobreaker.Counts) bool { return c.ConsecutiveFailures >= breakerFailures },
		IsSuccessful: func(err error) bool {
			return err == nil || readsStillWork(classifyError(err))
		},
		// A caller who gave up says nothing about Redis.
		IsExcluded: func(err error) bool { return errors.Is(err, context.Canceled) },
	})
	return h, nil
}

// runThroughBreaker runs one operation on key unless the breaker is open. Its error, if any,
// says what is known: errBreakerOpen, or what Redis or the way to it answered.
func (h *healthTracker) runThroughBreaker(key string, op func() error) error {
	_, err := h.breaker.Execute(func() (struct{}, error) { return struct{}{}, op() })
	switch {
	case errors.Is(err, gobreaker.ErrOpenState), errors.Is(err, gobreaker.ErrTooManyRequests):
		return errBreakerOpen
	case err == nil:
		h.recordResponse()
	case !errors.Is(err, context.Canceled):
		h.recordFailure(key, err, readsStillWork(classifyError(err)))
	}
	return err
}

// countError counts an error, which need not make Redis unhealthy. Those of DNS have the label
// that alerts have always known them by.
func (h *healthTracker) countError(reason string) {
	switch reason {
	case reasonName:
		reason = reasonUnreachable
	case reasonDNS:
		reason = reasonTimeout
	}
	h.errors.WithLabelValues("redis", reason).Inc()
}

// recordFailure notes an error. One that comes with answers to reads is over only when
// something has been stored.
func (h *healthTracker) recordFailure(key string, err error, readsWork bool) {
	reason := classifyError(err)
	h.countError(reason)
	h.mu.Lock()
	h.failedKey, h.readsFailed = key, !readsWork
	h.mu.Unlock()
	if h.setReason(reason) {
		h.log.Warn("redis unavailable, acquiring tokens locally", "reason", reason, "hint", Hint(reason), "error", err)
	}
}

// recordResponse notes that Redis has answered. A read-only or full one does that too,
// so those end with stored only, and the state does not flap.
func (h *healthTracker) recordResponse() {
	h.mu.Lock()
	over := h.readsFailed
	h.mu.Unlock()
	if over {
		h.recordWrite()
	}
}

// recordWrite notes that Redis has stored something: nothing is wrong with it.
func (h *healthTracker) recordWrite() {
	if !h.setReason(reasonOK) {
		return
	}
	h.log.Info("redis available again")
	notifyNonBlocking(h.recovered)
}

// notifyNonBlocking wakes who waits for c, or will.
func notifyNonBlocking(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// setReason moves to reason and reports whether the log lacks that.
func (h *healthTracker) setReason(reason string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	// A pool runs out because Redis does not answer: that is no other fault.
	if h.reason == reason || reason == reasonPool && h.reason != reasonOK {
		return false
	}
	h.reason, h.changedAt = reason, h.clock.Now()
	if reason == reasonOK {
		clear(h.logged)
		return true
	}
	known := h.logged[reason]
	h.logged[reason] = true
	return !known
}

// lastFailedKey returns the key that failed last while Redis does not work.
func (h *healthTracker) lastFailedKey() (key string, unhealthy bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.failedKey, h.reason != reasonOK
}

func (h *healthTracker) currentState() (ok bool, reason string, since time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.reason == reasonOK, h.reason, h.clock.Now() - h.changedAt
}
