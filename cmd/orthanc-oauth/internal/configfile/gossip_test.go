package configfile

import (
	"fmt"
	"net"
	"runtime"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/config"
)

func TestCheck_WarnsOfAPortInUseAndANonLocalAddress(t *testing.T) {
	t.Parallel()
	taken, err := new(net.ListenConfig).ListenPacket(t.Context(), "udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	port := taken.LocalAddr().(*net.UDPAddr).Port
	cases := map[string]string{"127.0.0.1": fmt.Sprintf("port %d is in use", port), "192.0.2.77": "does not have the address 192.0.2.77"}
	if runtime.GOOS != "darwin" { // macOS has no loopback address but 127.0.0.1.
		cases["127.0.0.2"] = ""
	}
	for addr, want := range cases {
		conf := &config.Config{Backend: config.BackendGossip, Gossip: config.Gossip{BindAddr: addr, BindPort: port}}
		AddGossipWarnings(t.Context(), conf)
		if got := fmt.Sprint(conf.Warnings); !strings.Contains(got, want) || (want == "") != (len(conf.Warnings) == 0) {
			t.Errorf("%s: %s, want %q", addr, got, want)
		}
	}
	if got := portInUseWarning(7946); !strings.Contains(got, "Docker Swarm") {
		t.Errorf("7946 is used %s", got)
	}
}

func TestCheck_WarnsOfPeersThatAreThisInstanceOnly(t *testing.T) {
	t.Parallel()
	for peers, warned := range map[string]bool{
		"127.0.0.1": true, "127.0.0.1:7946": true, "[::1]:7946": true, "::1": true, "127.0.0.1,[::1]:7946": true,
		"127.0.0.1:7947": false, "192.0.2.7": false, "127.0.0.1,192.0.2.7": false, "localhost": false, "": false,
	} {
		conf := &config.Config{Backend: config.BackendGossip, Gossip: config.Gossip{BindPort: 7946}}
		if peers != "" {
			conf.Gossip.Peers = strings.Split(peers, ",")
		}
		AddGossipWarnings(t.Context(), conf)
		if got := strings.Contains(fmt.Sprint(conf.Warnings), "lists only this instance"); got != warned {
			t.Errorf("%s: %v", peers, conf.Warnings)
		}
	}
}
