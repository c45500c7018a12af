package node

import (
	"context"
	"encoding/base64"
	"fmt"
	"maps"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/testkit/doctest"
	"orthanc-oauth/internal/testkit/redistest"
)

// redisTimeoutMillis is the Redis timeout in these tests. None of them tests an unresponsive Redis,
// and on a busy machine even a healthy Redis can exceed the default of 250 ms.
const redisTimeoutMillis = 10_000

// redisSettings returns the settings for Redis server s, in the form that the guide uses.
func redisSettings(s *redistest.Server, more map[string]any) map[string]any {
	host, port, _ := net.SplitHostPort(s.Addr)
	number, _ := strconv.Atoi(port)
	section := map[string]any{"Host": host, "Port": number, "DialTimeoutMs": redisTimeoutMillis, "ReadTimeoutMs": redisTimeoutMillis}
	maps.Copy(section, more)
	return map[string]any{"CacheBackend": "redis", "Redis": section}
}

// mustQuery sends a query to the archive through n, and fails the test unless it succeeds.
func mustQuery(t *testing.T, n *Node) {
	t.Helper()
	if rec := queryStudies(n); rec.Code != http.StatusOK {
		t.Fatalf("status %d: %s", rec.Code, rec.Body)
	}
}

func TestRedis_StatusNamesTheFaultAndWhatToDo(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t, "requirepass canary-redis")
	w := newTestEnv(t)
	n, logs := startNode(t, w.configSection(secretFile(t, oldSecret), redisSettings(s, nil)))
	for range 3 {
		mustQuery(t, n)
	}
	st := n.status(t.Context())
	if st.Status != "degraded" || st.Backend.State != "noauth" || st.Backend.Since == "" {
		t.Errorf("status %+v", st)
	}
	for sink, text := range map[string]string{"status": fmt.Sprint(st.Reasons), "backend": st.Backend.Reason, "log": logs.String()} {
		if strings.Count(text, "set Redis.Password") != 1 {
			t.Errorf("%s says not once what to do: %s", sink, text)
		}
	}
	w.wantRequests(t, 1)
}

func TestRedis_InvalidateSaysIfItCannotReachTheOtherInstances(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	w := newTestEnv(t)
	n, _ := startNode(t, w.configSection(secretFile(t, oldSecret), redisSettings(s, nil)))
	mustQuery(t, n)
	name := n.Servers()[0].Name
	if result, err := n.invalidateToken(t.Context(), name); err != nil || result.Note != "" {
		t.Errorf("with Redis: %+v, %v", result, err)
	}
	s.Kill()
	if result, err := n.invalidateToken(t.Context(), name); err != nil || !strings.Contains(result.Note, "other instances may still use the old token") {
		t.Errorf("without Redis: %+v, %v", result, err)
	}
}

// A configuration that follows the Python plugin's documentation works, with its spelling of the
// settings.
func TestRedis_URLOfTheOldDocuments(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t, "requirepass canary-redis")
	w := newTestEnv(t)
	conf := parseSection(t, w.configSection(secretFile(t, oldSecret), map[string]any{
		"CacheType": "redis", "RedisUrl": "redis://:canary-redis@" + s.Addr + "/3",
	}))
	// A URL cannot state the timeouts that the other tests configure.
	conf.Redis.DialTimeout = redisTimeoutMillis * time.Millisecond
	conf.Redis.ReadTimeout = redisTimeoutMillis * time.Millisecond
	conf.Redis.TimeoutIsSet = true
	n, logs := startConfiguredNode(t, conf)
	mustQuery(t, n)
	if st := n.status(t.Context()); st.Backend.State != "ok" {
		t.Errorf("status %+v; log:\n%s", st.Backend, logs)
	}
	if keys := s.Do("INFO", "keyspace"); !strings.Contains(keys, "db3:keys=1,") {
		t.Errorf("want the token in database 3:\n%s", keys)
	}
}

// Another process rotates the password in PasswordFile, and Redis stops accepting the old one. The
// node recovers without a restart.
func TestRedis_PasswordFileIsReadAgain(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	s.Do("ACL", "SETUSER", "oauth", "on", ">first", "~*", "&*", "+@all")
	w := newTestEnv(t)
	password := secretFile(t, "first")
	n, logs := startNode(t, w.configSection(secretFile(t, oldSecret), redisSettings(s, map[string]any{"Username": "oauth", "PasswordFile": password})))
	mustQuery(t, n)
	s.Do("ACL", "SETUSER", "oauth", "resetpass", ">second")
	writeFile(t, password, "second")
	n.files.WaitUntilStable(t.Context())
	s.Do("CLIENT", "KILL", "USER", "oauth")
	if e, err := n.backend.Get(t.Context(), n.tokens.Sources()[0].Key()); err != nil || e.From != backend.FromRedis {
		t.Errorf("redis does not answer: %v; log:\n%s", err, logs)
	}
	if st := n.status(t.Context()); st.Backend.State != "ok" {
		t.Errorf("status %+v; log:\n%s", st.Backend, logs)
	}
}

// The node contacts Redis at startup, so the status reports a problem before the first request.
func TestRedis_StatusReportsUnreachableRedisBeforeAnyRequest(t *testing.T) {
	t.Parallel()
	s := redistest.Prepare(t)
	w := newTestEnv(t)
	n, _ := startNode(t, w.configSection(secretFile(t, oldSecret), redisSettings(s, nil)))
	eventually(t, func() error {
		if st := n.status(t.Context()).Backend; st.State != "unreachable" || st.Reason == "" {
			return fmt.Errorf("status %+v", st)
		}
		return nil
	})
	mustQuery(t, n)
	w.wantRequests(t, 1)
}

// No secret appears in Redis's values, its files, its MONITOR output or the log.
func TestRedis_NothingInTheClear(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t, "appendonly yes", "appendfsync always", "requirepass canary-redis")
	stop := s.Monitor()
	w := newTestEnv(t)
	file := secretFile(t, oldSecret)
	password := secretFile(t, "canary-redis")
	section := w.configSection(file, redisSettings(s, map[string]any{"PasswordFile": password}))
	a, logs := startNode(t, section)
	b, _ := startNode(t, section)
	mustQuery(t, a)
	mustQuery(t, b)
	w.wantRequests(t, 1)
	// Revoke the token, so that one node stores a replacement and the other node reads it.
	w.idp.RevokeAll()
	mustQuery(t, a)
	mustQuery(t, b)
	w.wantRequests(t, 2)

	value := s.Do("GET", "orthanc:oauth:{"+a.tokens.Sources()[0].Key()+"}")
	s.Do("SAVE")
	sinks := map[string]string{"GET": value, "RDB and AOF": string(s.Stored()), "MONITOR": stop(), "log": logs.String()}
	if !strings.HasPrefix(value, "oo1 ") || !strings.Contains(sinks["RDB and AOF"], value) || !strings.Contains(sinks["MONITOR"], "evalsha") {
		t.Fatalf("the sinks do not hold what was looked for: %q", value)
	}
	for sink, text := range sinks {
		for _, secret := range append(w.idp.Tokens(), oldSecret, clientID) {
			encoded := base64.StdEncoding.EncodeToString([]byte(secret))
			if secret != clientID && strings.Contains(text, secret) || strings.Contains(text, encoded) {
				t.Errorf("%s holds a secret", sink)
			}
		}
		if sink != "GET" && strings.Contains(text, "canary-redis") {
			t.Errorf("%s holds the password of redis", sink)
		}
	}
}

// rollingRestart replaces the nodes of a fleet one by one with nodes of another configuration.
// After each step, it sends a query through every node.
func rollingRestart(t *testing.T, fleet []*Node, section func(i int) map[string]any) {
	t.Helper()
	for i := range fleet {
		next, _ := startNode(t, section(i))
		closeNode(t, fleet[i])
		fleet[i] = next
		for _, n := range fleet {
			mustQuery(t, n)
		}
	}
}

// Each migration between two backends costs at most one token request per key, made by the first
// node on the new backend.
func TestMigration_RollingRestartCostsOneAcquisitionPerKey(t *testing.T) {
	t.Parallel()
	s := redistest.StartPlain(t)
	w := newTestEnv(t)
	file := secretFile(t, oldSecret)
	memory := func(int) map[string]any { return w.configSection(file, nil) }
	onRedis := func(int) map[string]any { return w.configSection(file, redisSettings(s, nil)) }
	ports := []string{redistest.FreePort(t), redistest.FreePort(t)}
	onGossip := func(i int) map[string]any {
		g := gossipSettings("n"+strconv.Itoa(i), "127.0.0.1:"+ports[0], "127.0.0.1:"+ports[1])
		g["Gossip"].(map[string]any)["BindPort"], _ = strconv.Atoi(ports[i])
		return w.configSection(file, g)
	}

	var fleet []*Node
	for i := range 2 {
		n, _ := startNode(t, memory(i))
		mustQuery(t, n)
		fleet = append(fleet, n)
	}
	requests := len(w.idp.Requests())
	if requests != 2 {
		t.Fatalf("%d acquisitions of two nodes on their own", requests)
	}
	for _, step := range []struct {
		name    string
		section func(int) map[string]any
	}{
		{"memory to redis", onRedis},
		{"redis to gossip", onGossip},
		{"gossip to redis", onRedis},
	} {
		rollingRestart(t, fleet, step.section)
		now := len(w.idp.Requests())
		t.Logf("%s: %d more", step.name, now-requests)
		if now-requests > 1 {
			t.Errorf("%s costs %d acquisitions", step.name, now-requests)
		}
		requests = now
	}
}

// The backend allows for a distant server only if it gets no timeouts.
func TestRedisOptions_OnlyConfiguredTimeoutsArePassedOn(t *testing.T) {
	for settings, want := range map[string][2]time.Duration{
		`"Port": 6379`:         {0, 0},
		`"DialTimeoutMs": 250`: {250 * time.Millisecond, 250 * time.Millisecond},
		`"ReadTimeoutMs": 900`: {250 * time.Millisecond, 900 * time.Millisecond},
	} {
		conf, err := config.Parse([]byte(`{"DicomWebOAuth": {"CacheBackend": "redis", "Redis": {`+settings+`}, "Servers": {
			"azure": {"Url": "https://x.example/", "ProviderType": "azuremanagedidentity"}}}}`), config.Options{})
		if err != nil {
			t.Fatal(err)
		}
		opts, err := redisOptions(conf.Redis)
		if got := [2]time.Duration{opts.DialTimeout, opts.ReadTimeout}; err != nil || got != want {
			t.Errorf("%s: timeouts %v (%v), want %v", settings, got, err, want)
		}
	}
}

func TestDoctor_NamesTheCauseOfARedisFailureInWords(t *testing.T) {
	t.Parallel()
	b, err := redis.New(redis.Config{Options: redis.Options{Addrs: []string{"127.0.0.1:1"}, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, net.ErrClosed
	}}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = b.Close(context.Background()) })
	reasons := doctest.ReadSection(t, "../../../docs/reference/messages.md", "redis") // A test of package redis keeps it complete.
	for reason := range strings.SplitSeq(strings.Trim(reasons, "`\n"), "`, `") {
		isPlainWord := reason == "unreachable" || reason == "timeout"
		if f := unusableRedisFinding(reason, b); strings.HasSuffix(f.Observed, ": "+reason) != isPlainWord || f.Fix == "" {
			t.Errorf("%s: %+v", reason, f)
		}
	}
}
