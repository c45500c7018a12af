package redis_test

import (
	"net"
	"testing"

	"orthanc-oauth/backend/redis"
	"orthanc-oauth/internal/testkit/redistest"
)

// Each node of this cluster announces a plain port and a TLS port. A client that speaks
// TLS has to pick the TLS port, or every command after the discovery of the nodes fails.
func TestCluster_NodesAreReachedAtTheirTLSPorts(t *testing.T) {
	authority := redistest.NewAuthority(t)
	nodes := redistest.StartCluster(t, 1, 0, "tls-cluster yes",
		"tls-cert-file "+authority.Cert, "tls-key-file "+authority.Key, "tls-ca-cert-file "+authority.CA)
	exerciseAllOperations(t, newMember(t, withGenerousTimeouts(redis.Config{Prefix: prefix, Options: redis.Options{
		Mode:  redis.ModeCluster,
		Addrs: []string{net.JoinHostPort("127.0.0.1", nodes[0].Directive("tls-port"))},
		TLS:   &redis.TLS{CAFile: authority.CA, CertFile: authority.Cert, KeyFile: authority.Key, ServerName: "redis.test"},
	}})))
}
