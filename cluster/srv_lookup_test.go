package cluster

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"testing"

	"golang.org/x/net/dns/dnsmessage"

	"orthanc-oauth/internal/testkit/waitfor"
)

// fakeDNS is a name server. It maps each question to its records.
type fakeDNS map[dnsmessage.Question][]dnsmessage.ResourceBody

func dnsQuestion(name string, kind dnsmessage.Type) dnsmessage.Question {
	return dnsmessage.Question{Name: dnsmessage.MustNewName(name), Type: kind, Class: dnsmessage.ClassINET}
}

// network returns the system's network, with r as its only name server.
func (d fakeDNS) network(t *testing.T) systemNetwork {
	return systemNetwork{&net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		t.Cleanup(func() { _ = client.Close() })
		go func() {
			defer func() { _ = server.Close() }()
			for d.serveQuery(server) == nil {
			}
		}()
		return client, nil
	}}}
}

// newNode returns a node that uses r and has not been started.
func (d fakeDNS) newNode(t *testing.T, peers ...string) *Cluster {
	t.Helper()
	c, err := New(Config{
		BindAddr: "127.0.0.1", AnyPort: true, Peers: peers, Secrets: [][]byte{testSecret(1)},
		Keys: []string{testKey(1)}, MAC: allCredentials, Network: d.network(t),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}

// serveQuery answers one query in the framing of DNS over TCP, which starts with a two-byte length.
func (d fakeDNS) serveQuery(conn net.Conn) error {
	var size [2]byte
	if _, err := io.ReadFull(conn, size[:]); err != nil {
		return err
	}
	raw := make([]byte, binary.BigEndian.Uint16(size[:]))
	if _, err := io.ReadFull(conn, raw); err != nil {
		return err
	}
	var m dnsmessage.Message
	if err := m.Unpack(raw); err != nil {
		return err
	}
	m.Response, m.Additionals = true, nil
	for _, body := range d[m.Questions[0]] {
		header := dnsmessage.ResourceHeader{Name: m.Questions[0].Name, Class: dnsmessage.ClassINET}
		m.Answers = append(m.Answers, dnsmessage.Resource{Header: header, Body: body})
	}
	if len(m.Answers) == 0 {
		m.RCode = dnsmessage.RCodeNameError
	}
	reply, err := m.AppendPack(make([]byte, 2))
	if err != nil {
		return err
	}
	binary.BigEndian.PutUint16(reply, uint16(len(reply)-2)) //nolint:gosec // No test has a response of that size.
	_, err = conn.Write(reply)
	return err
}

func srvRecord(host string, port uint16) dnsmessage.ResourceBody {
	return &dnsmessage.SRVResource{Target: dnsmessage.MustNewName(host), Port: port}
}

func TestPeers_AreFoundThroughSRVRecords(t *testing.T) {
	first := startLoopbackNode(t)
	dns := fakeDNS{
		dnsQuestion("_gossip._tcp.fleet.example.", dnsmessage.TypeSRV): {srvRecord("gone.fleet.example.", 7946), srvRecord("first.fleet.example.", first.Addr().Port())},
		dnsQuestion("first.fleet.example.", dnsmessage.TypeA):          {&dnsmessage.AResource{A: [4]byte{127, 0, 0, 1}}},
	}
	second := dns.newNode(t, "_gossip._tcp.fleet.example.")
	if err := second.Start(); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error { return checkMemberCount(2, first, second) })
}

func TestLookupName_BoundsSRVRecords(t *testing.T) {
	const name = "_gossip._tcp.fleet.example."
	first := netip.MustParseAddrPort("10.0.0.1:1")
	host := []dnsmessage.ResourceBody{&dnsmessage.AResource{A: [4]byte{10, 0, 0, 1}}}
	var many []dnsmessage.ResourceBody
	for port := range uint16(2 * maxJoinTargets) {
		many = append(many, srvRecord("a.example.", port+1))
	}
	for what, tt := range map[string]struct {
		records []dnsmessage.ResourceBody
		want    int
		fails   bool
	}{
		"one instance under two names":        {[]dnsmessage.ResourceBody{srvRecord("a.example.", 1), srvRecord("b.example.", 1)}, 1, false},
		"more records than the limit":         {many, maxJoinTargets, false},
		"a target that is itself an SRV name": {[]dnsmessage.ResourceBody{srvRecord(name, 1)}, 0, true},
		"no such service":                     {[]dnsmessage.ResourceBody{srvRecord(".", 0)}, 0, false},
		"no records":                          {nil, 0, true},
	} {
		t.Run(what, func(t *testing.T) {
			dns := fakeDNS{
				dnsQuestion(name, dnsmessage.TypeSRV):       tt.records,
				dnsQuestion("a.example.", dnsmessage.TypeA): host,
				dnsQuestion("b.example.", dnsmessage.TypeA): host,
			}
			c := dns.newNode(t)
			ctx, cancel := context.WithTimeout(t.Context(), waitfor.HangTimeout)
			defer cancel()
			found, err := c.lookupName(ctx, name)
			if len(found) != tt.want || (err != nil) != tt.fails || errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("%d addresses, %v", len(found), err)
			}
			if tt.want > 0 && found[0] != first {
				t.Error(found[0])
			}
		})
	}
}
