package node

import (
	"encoding/json"
	"maps"
	"net"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"testing"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/redistest"
	"orthanc-oauth/internal/testkit/testenv"
)

// redisSetups has an entry for each example in docs/operations/redis.md. Each
// function starts a matching Redis on loopback and returns the settings that differ from the
// example. All passwords are setupPassword.
var redisSetups = map[string]func(t *testing.T) map[string]any{
	"plain": func(t *testing.T) map[string]any { return hostPortSettings(redistest.Start(t, withPassword).Addr) },
	"socket": func(t *testing.T) map[string]any {
		testenv.SkipOnWindows(t, "Wine has no Unix sockets")
		return map[string]any{"Host": redistest.Start(t).Socket}
	},
	"tls": func(t *testing.T) map[string]any {
		s, keys := startTLSRedis(t)
		s.Do(createUserCommand...)
		return keys
	},
	"sentinel": func(t *testing.T) map[string]any {
		_, addrs := redistest.StartSentinels(t, "main", setupPassword, "sentinel-password")
		return map[string]any{"Addrs": addrs}
	},
	"cluster":                startTLSClusterSetup,
	"elasticache":            startTLSRedisSetup,
	"elasticache-serverless": startTLSClusterSetup,
	"azure-cache":            startTLSRedisSetup,
	"azure-managed":          startTLSClusterSetup,
	"memorystore":            startTLSRedisSetup,
}

const (
	setupPassword = "canary-redis"
	withPassword  = "requirepass " + setupPassword
)

var createUserCommand = []string{"ACL", "SETUSER", "oauth", "on", ">" + setupPassword, "~orthanc:oauth:*", "&orthanc:oauth:*", "+@all"}

func hostPortSettings(addr string) map[string]any {
	host, port, _ := net.SplitHostPort(addr)
	number, _ := strconv.Atoi(port)
	return map[string]any{"Host": host, "Port": number}
}

// startTLSRedis starts a server with TLS, a private CA and a password. The public CAs of the real
// services are not available on loopback.
func startTLSRedis(t *testing.T) (*redistest.Server, map[string]any) {
	a, port := redistest.NewAuthority(t), redistest.FreePort(t)
	s := redistest.Start(t, append(tlsDirectives(a), withPassword, "tls-port "+port)...)
	keys := hostPortSettings(net.JoinHostPort("127.0.0.1", port))
	keys["CAFile"], keys["ServerName"] = a.CA, "redis.test"
	return s, keys
}

func tlsDirectives(a redistest.Authority) []string {
	return []string{"tls-cert-file " + a.Cert, "tls-key-file " + a.Key, "tls-ca-cert-file " + a.CA, "tls-auth-clients no"}
}

func startTLSRedisSetup(t *testing.T) map[string]any {
	_, keys := startTLSRedis(t)
	return keys
}

// startTLSClusterSetup starts a Redis Cluster that announces IP addresses, which its certificate
// does not contain.
func startTLSClusterSetup(t *testing.T) map[string]any {
	a := redistest.NewAuthority(t)
	nodes := redistest.StartCluster(t, 3, 0, append(tlsDirectives(a), withPassword, "masterauth "+setupPassword, "tls-cluster yes")...)
	for _, n := range nodes {
		n.Do(createUserCommand...)
	}
	addr := net.JoinHostPort("127.0.0.1", nodes[0].Directive("tls-port"))
	return map[string]any{"Addrs": []string{addr}, "CAFile": a.CA, "ServerName": "redis.test"}
}

// setupBlockPattern matches an example on the page. Unlike other JSON in the documents, an example
// is only the value of the Redis setting.
var setupBlockPattern = regexp.MustCompile("(?s)<!-- shape: ([a-z-]+) -->\n```jsonc\n(.*?)\n```")

// undocumentedSetups are too simple to need an example on the page.
const undocumentedSetups = "<!-- shape: plain -->\n```jsonc\n{\"PasswordFile\": \"x\"}\n```\n<!-- shape: socket -->\n```jsonc\n{}\n```\n"

func TestRedisDocs_EachBlockWorks(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/operations/redis.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks := setupBlockPattern.FindAllStringSubmatch(undocumentedSetups+string(page), -1)
	if len(blocks) != len(redisSetups) {
		t.Errorf("%d blocks of %d shapes are found", len(blocks), len(redisSetups))
	}
	for _, block := range blocks {
		start := redisSetups[block[1]]
		if start == nil {
			t.Errorf("nobody knows how to run %q", block[1])
			continue
		}
		t.Run(block[1], func(t *testing.T) {
			t.Parallel()
			runBlock(t, block[2], start(t))
		})
	}
}

// runBlock runs a node with an example's settings and checks that Redis then holds the token.
func runBlock(t *testing.T, block string, local map[string]any) {
	var redis map[string]any
	if err := json.Unmarshal([]byte(block), &redis); err != nil {
		t.Fatal(err)
	}
	maps.Copy(redis, local)
	redis["DialTimeoutMs"], redis["ReadTimeoutMs"] = redisTimeoutMillis, redisTimeoutMillis
	if redis["PasswordFile"] != nil {
		redis["PasswordFile"] = secretFile(t, setupPassword)
	}
	w := newTestEnv(t)
	n, logs := startNode(t, w.configSection(secretFile(t, oldSecret), map[string]any{"CacheBackend": "redis", "Redis": redis}))
	if rec := queryStudies(n); rec.Code != http.StatusOK {
		t.Fatalf("status %d: %s; log:\n%s", rec.Code, rec.Body, logs)
	}
	e, err := n.backend.Get(t.Context(), n.tokens.Sources()[0].Key())
	if err != nil || e.From != backend.FromRedis {
		t.Errorf("redis does not hold the token: %v", err)
	}
	if st := n.status(t.Context()); st.Backend.State != "ok" || st.Backend.Name != "redis" {
		t.Errorf("status %+v; log:\n%s", st, logs)
	}
	w.wantRequests(t, 1)
}
