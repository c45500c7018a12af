package redistest

import (
	"cmp"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// QuickFailover is a directive for a cluster whose test kills a node and waits for its replacement.
const QuickFailover = "cluster-node-timeout 1000"

// StartCluster starts a Redis Cluster with the given number of masters and of replicas per master.
// In the result the masters come first, and the replicas are assigned to them round-robin. It
// returns once all nodes agree and the replicas are in sync. If directives include "tls-cluster
// yes", each node also has a TLS port. The nodes do not declare a slow node failed, unless
// directives include [QuickFailover].
func StartCluster(t testing.TB, masters, replicas int, directives ...string) []*Server {
	t.Helper()
	directives = append([]string{
		"cluster-enabled yes", "cluster-node-timeout 60000", "cluster-replica-validity-factor 0",
		// Without an announced address, Redis 7.0 asks the socket for the sender of an introduction. If
		// the sender has given up and closed the connection by then, Redis crashes with a failed assertion.
		"cluster-announce-ip 127.0.0.1",
	}, directives...)
	var nodes []*Server
	for range masters + masters*replicas {
		// By default the cluster bus listens on port+10000, which may be out of range.
		own := []string{"cluster-port " + FreePort(t)}
		if slices.Contains(directives, "tls-cluster yes") {
			own = append(own, "tls-port "+FreePort(t))
		}
		nodes = append(nodes, Start(t, append(own, directives...)...))
	}
	for i, n := range nodes[:masters] {
		n.Do("CLUSTER", "ADDSLOTSRANGE", strconv.Itoa(i*16384/masters), strconv.Itoa((i+1)*16384/masters-1))
	}
	for _, n := range nodes {
		for _, other := range nodes {
			n.meet(other)
		}
	}
	for i, n := range nodes[masters:] {
		n.Do("CLUSTER", "REPLICATE", nodes[i%masters].Do("CLUSTER", "MYID"))
	}
	for i, n := range nodes {
		n.awaitReply("cluster_state:ok", "CLUSTER", "INFO")
		n.awaitReply("cluster_size:"+strconv.Itoa(masters), "CLUSTER", "INFO")
		if i >= masters {
			n.awaitReply("master_link_status:up", "INFO", "replication")
		}
	}
	return nodes
}

// meet introduces another node of a cluster, and waits until s knows it. Redis abandons a handshake
// after cluster-node-timeout and does not try again, so the introduction is repeated.
func (s *Server) meet(other *Server) {
	s.t.Helper()
	host, port, _ := net.SplitHostPort(other.Addr)
	port = cmp.Or(other.Directive("tls-port"), port)
	id := other.Do("CLUSTER", "MYID")
	for deadline := time.Now().Add(startTimeout); !strings.Contains(s.Do("CLUSTER", "NODES"), id); {
		if time.Now().After(deadline) {
			s.t.Fatalf("%s does not learn of %s: %s", s.Addr, other.Addr, s.Do("CLUSTER", "NODES"))
		}
		s.Do("CLUSTER", "MEET", host, port, other.Directive("cluster-port"))
		<-time.After(20 * time.Millisecond)
	}
}

// StartSentinels starts a master with two replicas, which use password, and three Sentinels, which
// use sentinelPassword. It returns once the Sentinels know each other and monitor the master under
// name.
func StartSentinels(t testing.TB, name, password, sentinelPassword string) (master *Server, addrs []string) {
	t.Helper()
	auth := []string{"requirepass " + password, "masterauth " + password}
	master = Start(t, auth...)
	host, port, _ := net.SplitHostPort(master.Addr)
	for range 2 {
		Start(t, append(auth, "replicaof "+host+" "+port)...)
	}
	var sentinels []*Server
	for range 3 {
		s := StartSentinel(t,
			"requirepass "+sentinelPassword,
			"sentinel sentinel-pass "+sentinelPassword,
			"sentinel monitor "+name+" "+host+" "+port+" 2",
			"sentinel auth-pass "+name+" "+password,
			"sentinel down-after-milliseconds "+name+" 500",
			"sentinel failover-timeout "+name+" 2000")
		s.password = sentinelPassword
		sentinels = append(sentinels, s)
		addrs = append(addrs, s.Addr)
	}
	for _, s := range sentinels {
		s.awaitReply("slaves=2,sentinels=3", "INFO", "sentinel")
	}
	return master, addrs
}

// awaitReply repeats a command until its reply contains text.
func (s *Server) awaitReply(text string, command ...string) {
	s.t.Helper()
	for deadline := time.Now().Add(startTimeout); ; {
		reply := s.Do(command...)
		if strings.Contains(reply, text) {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("%s does not say %q: %s", strings.Join(command, " "), text, reply)
		}
		<-time.After(20 * time.Millisecond)
	}
}
