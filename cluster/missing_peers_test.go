package cluster

import (
	"encoding/json"
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func wantMissingPeers(t *testing.T, c *Cluster, want string) {
	t.Helper()
	var got []string
	for _, l := range c.MissingPeers() {
		got = append(got, l.Peer+"="+l.Addr.Addr().String())
	}
	if text := strings.Join(got, " "); text != want {
		t.Errorf("the missing peers are %q, want %q", text, want)
	}
}

func TestMissingPeers_NamesTheEntriesThatDoNotRespond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		defer fleet.closeAll()
		withName := func(cfg *Config) { cfg.Peers = append(cfg.Peers, "east") }
		nodes := fleet.startNodes(2, withName)
		time.Sleep(missingPeerDelay - time.Second)
		wantMissingPeers(t, nodes[0], "")
		time.Sleep(2 * time.Second)
		wantMissingPeers(t, nodes[0], "10.0.0.3=10.0.0.3 east=invalid IP")
		if state, reason := nodes[0].Trouble(); state != "" {
			t.Errorf("a missing peer is no trouble, but got %s: %s", state, reason)
		}
		fleet.net.SetDNS("east", nodeIP(2))
		fleet.startNode(2, withName)
		time.Sleep(2 * rejoinInterval)
		wantMissingPeers(t, nodes[0], "")
	})
}

func TestMissingPeers_IgnoresOtherAddressesOfMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		defer fleet.closeAll()
		fleet.net.SetDNS("fleet", nodeIP(0), nodeIP(1), "fd00::1", "fd00::2")
		fleet.net.SetDNS("own-name", "127.0.1.1")
		nodes := fleet.startNodes(2, func(cfg *Config) { cfg.Peers = []string{"fleet", "own-name"} })
		time.Sleep(2 * missingPeerDelay)
		wantMissingPeers(t, nodes[0], "")
		countRedundant := func() (count int) {
			looks, err := nodes[0].Examine(t.Context(), []string{"fleet"})
			if err != nil {
				t.Fatal(err)
			}
			for _, l := range looks {
				if l.Err != nil && l.Redundant {
					count++
				}
			}
			return count
		}
		if got := countRedundant(); got != 2 {
			t.Errorf("%d failures are redundant, want the two of IPv6", got)
		}
		fleet.hosts[1].Kill()
		time.Sleep(2 * missingPeerDelay)
		wantMissingPeers(t, nodes[0], "fleet=10.0.0.2")
		if got := countRedundant(); got != 0 {
			t.Errorf("%d failures are redundant, although neither family works", got)
		}
	})
}

func TestTrouble_SuggestsAllowedCIDRsThatWork(t *testing.T) {
	for _, ips := range [][]string{{"2001:db8:5::1", "2001:db8:6::2"}, {"240.1.0.1", "240.1.0.2"}, {"10.0.0.1", "240.1.0.2"}, {"240.1.0.1", "10.0.0.2"}} {
		t.Run(ips[0]+" and "+ips[1], func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				startPair := func(allowed []netip.Prefix) *testFleet {
					fleet := newTestFleet(t)
					for i, ip := range ips {
						fleet.startNode(i+10, func(cfg *Config) {
							fleet.hosts[i+10] = fleet.net.Host(ip)
							cfg.Network = fleet.hosts[i+10]
							cfg.Peers = ips
							cfg.AllowedCIDRs = allowed
						})
					}
					time.Sleep(6 * time.Second)
					return fleet
				}
				blocked := startPair([]netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")})
				_, reason := blocked.nodes[0].Trouble()
				looks, err := blocked.nodes[0].Examine(t.Context(), ips)
				blocked.closeAll()
				if err != nil || !looks[0].Self || looks[1].Advice == "" || !strings.Contains(reason, looks[1].Advice) {
					t.Fatalf("the reason is %q, and the probes are %+v and %+v", reason, looks[0], looks[1])
				}
				var suggested []netip.Prefix
				if err := json.Unmarshal([]byte(regexp.MustCompile(`\[".*"\]`).FindString(reason)), &suggested); err != nil {
					t.Fatalf("%v in %q", err, reason)
				}
				working := startPair(suggested)
				defer working.closeAll()
				if err := checkMemberCount(2, working.nodes...); err != nil {
					t.Errorf("with %v: %v", suggested, err)
				}
			})
		})
	}
}

func TestTrouble_NamesTheSilentPeersOfANodeThatIsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := newTestFleet(t)
		defer fleet.closeAll()
		node := fleet.startNode(0)
		time.Sleep(2 * missingPeerDelay)
		if _, reason := node.Trouble(); !strings.HasSuffix(reason, "(tried 10.0.0.2, 10.0.0.3)") {
			t.Error(reason)
		}
	})
}

func TestStatus_KeepsTheLastNoteOfALostMember(t *testing.T) {
	for _, isClean := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			fleet := newTestFleet(t)
			defer fleet.closeAll()
			nodes := fleet.startNodes(2)
			time.Sleep(5 * time.Second)
			nodes[1].SetNote("busy")
			time.Sleep(5 * time.Second)
			if isClean {
				_ = nodes[1].Close(t.Context())
			}
			fleet.hosts[1].Kill()
			time.Sleep(time.Minute)
			if lost := nodes[0].Status().Lost; len(lost) != 1 || lost[0].Note != "busy" {
				t.Errorf("clean stop: %v, lost: %+v", isClean, lost)
			}
		})
	}
}
