package redis_test

import (
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/testkit/redistest"
)

func TestAdvice_SaysWhatIsWrongWithTLS(t *testing.T) {
	t.Parallel()
	a := redistest.NewAuthority(t)
	port := redistest.FreePort(t)
	redistest.Start(t, "tls-port "+port, "tls-cert-file "+a.Cert, "tls-key-file "+a.Key, "tls-ca-cert-file "+a.CA, "tls-auth-clients no")
	for want, settings := range map[string]redis.TLS{
		"issued by a CA that this machine does not trust": {ServerName: "redis.test"},
		"is for a different host name":                    {ServerName: "other.test", CAFile: a.CA},
		"cannot read Redis.CAFile":                        {ServerName: "redis.test", CAFile: filepath.Join(t.TempDir(), "missing")},
		"contains no certificate":                         {ServerName: "redis.test", CAFile: a.Key},
	} {
		m := newMember(t, redis.Config{Prefix: prefix, Options: redis.Options{Addrs: []string{net.JoinHostPort("127.0.0.1", port)}, TLS: &settings}})
		eventually(t, func() error {
			reason := m.Inspect(t.Context()).Reason
			if advice := m.Advice(reason); reason != "tls" || !strings.Contains(advice, want) {
				return fmt.Errorf("want %q, got %s: %s", want, reason, advice)
			}
			if cause, fix := m.Explain(reason); !strings.Contains(cause, want) || fix == "" {
				return fmt.Errorf("want the cause %q, got %q and the fix %q", want, cause, fix)
			}
			return nil
		})
	}
}

func TestAdvice_SaysWhatIsWrongWithTheTLSOfSentinels(t *testing.T) {
	t.Parallel()
	a := redistest.NewAuthority(t)
	port := redistest.FreePort(t)
	redistest.StartSentinel(t, "tls-port "+port, "tls-cert-file "+a.Cert, "tls-key-file "+a.Key, "tls-ca-cert-file "+a.CA)
	stopped := net.JoinHostPort("127.0.0.1", redistest.FreePort(t))
	for want, settings := range map[string]*redis.TLS{
		"set Redis.CAFile to":           {ServerName: "redis.test"},
		"is for a different host name":  {ServerName: "other.test", CAFile: a.CA},
		"cannot read Redis.CAFile":      {ServerName: "redis.test", CAFile: filepath.Join(t.TempDir(), "missing")},
		"requires a client certificate": {ServerName: "redis.test", CAFile: a.CA},
		"Set Redis.SSL to true":         nil,
	} {
		options := redis.Options{Mode: redis.ModeSentinel, MasterName: "main", Addrs: []string{stopped, net.JoinHostPort("127.0.0.1", port)}, TLS: settings}
		m := newMember(t, withGenerousTimeouts(redis.Config{Prefix: prefix, Options: options}))
		eventually(t, func() error {
			reason := m.Inspect(t.Context()).Reason
			if advice := m.Advice(reason); (reason == "tls") != (settings != nil) || !strings.Contains(advice, want) {
				return fmt.Errorf("want %q, got %s: %s", want, reason, advice)
			}
			return nil
		})
	}
}
