package cluster

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/memnet"
)

// testSecret returns a gossip secret that is different for each n.
func testSecret(n byte) []byte { return bytes.Repeat([]byte{n}, minSecretBytes) }

// testKey returns a key in the format that package tokens uses.
func testKey(n int) string {
	return strings.Repeat(fmt.Sprintf("%08x", uint32(n)*2654435761), 8)
}

// allCredentials is the Config.MAC of a node that has the credential of every key.
func allCredentials(key string, fields ...string) []byte {
	mac := sha256.Sum256([]byte(key + strings.Join(fields, "|")))
	return mac[:]
}

// noCredentials is the Config.MAC of a node that has no credential.
func noCredentials(string, ...string) []byte { return nil }

// testFleet runs nodes on an in-memory network. It must be used inside a synctest bubble.
type testFleet struct {
	t     *testing.T
	net   *memnet.Net
	nodes []*Cluster
	hosts map[int]*memnet.Host
}

func newTestFleet(t *testing.T) *testFleet {
	return &testFleet{t: t, net: memnet.New(1), hosts: make(map[int]*memnet.Host)}
}

func nodeIP(i int) string { return fmt.Sprintf("10.0.%d.%d", i/250, i%250+1) }

func nodeIPs(from, to int) []string {
	var list []string
	for i := from; i < to; i++ {
		list = append(list, nodeIP(i))
	}
	return list
}

// nodeConfig returns the configuration of node i. Its peer list names the first three nodes.
func (tf *testFleet) nodeConfig(i int) Config {
	tf.hosts[i] = tf.net.Host(nodeIP(i))
	return Config{
		Name:     fmt.Sprintf("node-%d", i),
		BindPort: 7946,
		Peers:    nodeIPs(0, 3),
		Secrets:  [][]byte{testSecret(1)},
		Network:  tf.hosts[i],
		Keys:     []string{testKey(1)},
		MAC:      allCredentials,
		Handler:  http.HandlerFunc(echoHandler),
		Log:      slog.New(slog.DiscardHandler),
	}
}

// echoHandler responds with the sender's id, the path and the length of the body.
func echoHandler(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusRequestEntityTooLarge)
		return
	}
	m, _ := PeerFrom(r.Context())
	_, _ = fmt.Fprintf(w, "%s %s %d", m.ID, r.URL.Path, len(body))
}

// startNode starts node i after applying the changes to its configuration.
func (tf *testFleet) startNode(i int, change ...func(*Config)) *Cluster {
	tf.t.Helper()
	cfg := tf.nodeConfig(i)
	for _, f := range change {
		f(&cfg)
	}
	c, err := New(cfg)
	if err != nil {
		tf.t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		tf.t.Fatal(err)
	}
	tf.nodes = append(tf.nodes, c)
	return c
}

func (tf *testFleet) startNodes(n int, change ...func(*Config)) []*Cluster {
	for i := range n {
		tf.startNode(i, change...)
	}
	return tf.nodes
}

// closeAll closes all nodes and waits for memberlist's goroutines, which outlive its Shutdown.
func (tf *testFleet) closeAll() {
	for _, h := range tf.hosts {
		h.Kill() // No node remains to receive a leave message.
	}
	var wg sync.WaitGroup
	for _, c := range tf.nodes {
		wg.Go(func() { _ = c.Close(context.Background()) })
	}
	wg.Wait()
	time.Sleep(15 * time.Second)
}

// checkMemberCount returns an error unless every node sees n members.
func checkMemberCount(n int, nodes ...*Cluster) error {
	for _, c := range nodes {
		if got := len(c.Members()); got != n {
			return fmt.Errorf("%s sees %d of %d", c.Self().Name, got, n)
		}
	}
	return nil
}

// postAndCheck sends a POST to a member and checks the response of echoHandler.
func postAndCheck(ctx context.Context, from, to *Cluster, body string) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "/x", strings.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := from.Do(req, to.Self())
	if err != nil {
		return err
	}
	got, err := io.ReadAll(resp.Body)
	_ = resp.Body.Close()
	if want := fmt.Sprintf("%s /x %d", from.Self().ID, len(body)); err == nil && string(got) != want {
		err = fmt.Errorf("answer %q, want %q", got, want)
	}
	return errors.Join(err)
}

// isProven reports whether the member has proven that it has the credential of a key. It is always
// false for a key that this node is not configured for.
func (m Member) isProven(key string) bool { return m.proven[key] }
