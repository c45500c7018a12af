package node

import (
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
)

func TestOfflineMembers_NamesAPeerThatHasStopped(t *testing.T) {
	t.Parallel()
	w, secret := newTestEnv(t), secretFile(t, oldSecret)
	a, _ := startNode(t, w.configSection(secret, gossipSettings("orthanc-1")))
	b, _ := startNode(t, w.configSection(secret, gossipSettings("orthanc-2", a.backend.(*gossipBackend).Cluster.Addr().String())))
	awaitSharedKey(t, []*Node{a, b})
	if got := b.status(t.Context()).Instance; got != "orthanc-2" {
		t.Errorf("the status names the instance %q", got)
	}
	closeNode(t, b)
	eventually(t, func() error {
		if st := a.backend.clusterStatus(nil); len(st.Members) != 1 || len(st.Offline) != 1 || st.Offline[0].Name != "orthanc-2" {
			return fmt.Errorf("cluster: %+v", st)
		}
		return nil
	})
	if found := diagnosis.FleetFindings(a.assess(t.Context())); len(found) != 1 || found[0].Name != doctor.FindingAttention {
		t.Errorf("the doctor says of a peer that is not in Peers: %+v", found)
	}
}

func TestOfflineMembers_LeavesOutInstancesThatMoved(t *testing.T) {
	t.Parallel()
	got := offlineMembers(cluster.Status{
		Members: []cluster.MemberStatus{{Name: "pod-0", Addr: "10.0.0.9:7946"}, {Name: "host", Addr: "10.0.1.1:7946"}},
		Lost: []cluster.LostStatus{
			{Name: "pod-0", Addr: "10.0.0.1:7946", Since: 10},
			{Name: "pod-1", Addr: "10.0.0.2:7946", Since: 7200},
			{Name: "pod-1", Addr: "10.0.0.3:7946", Since: 3600},
			{Name: "host", Addr: "10.0.1.1:7947", Since: 60},
		},
	}, time.Date(2030, 1, 2, 12, 0, 0, 0, time.UTC))
	want := []diagnosis.OfflineMember{
		{Name: "host", Address: "10.0.1.1:7947", Since: "2030-01-02T11:59:00Z"},
		{Name: "pod-1", Address: "10.0.0.3:7946", Since: "2030-01-02T11:00:00Z"},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestOfflineMembers_LeavesOutReplacedPodsWithoutUnsentStudies(t *testing.T) {
	t.Parallel()
	members := []cluster.MemberStatus{
		{Name: "orthanc-sidecar-7d4b9c8f65-x2k9q", Addr: "10.0.0.1:7946"},
		{Name: "orthanc-0", Addr: "10.0.0.2:7946"},
		{Name: "pacs-radiology-north", Addr: "10.0.0.3:7946"},
	}
	for _, c := range []struct {
		what, name, note string
		wantOffline      bool
	}{
		{"a pod from before an upgrade", "orthanc-sidecar-66f59f896d-t9x2g", "ok +", false},
		{"a deleted pod", "orthanc-sidecar-7d4b9c8f65-24mp6", "ok +", false},
		{"a pod with waiting studies", "orthanc-sidecar-66f59f896d-t9x2g", "no +uw", true},
		{"the last pod of another Deployment", "orthanc-66f59f896d-t9x2g", "ok +", true},
		{"a pod of a StatefulSet", "orthanc-1", "ok +u", true},
		{"a machine", "pacs-radiology-south", "ok +u", true},
	} {
		lost := []cluster.LostStatus{{Name: c.name, Addr: "10.0.0.9:7946", Note: c.note}}
		if got := offlineMembers(cluster.Status{Members: members, Lost: lost}, time.Now()); (len(got) == 1) != c.wantOffline {
			t.Errorf("%s: got %+v, want it offline: %v", c.what, got, c.wantOffline)
		}
	}
}

func TestMissingPeers_LeavesOutOfflineMembers(t *testing.T) {
	t.Parallel()
	offline := offlineMembers(cluster.Status{Lost: []cluster.LostStatus{{Name: "east", Addr: "10.0.0.1:7946", Note: "no +auw"}}}, time.Now())
	if !offline[0].HadUnsentStudies() {
		t.Errorf("the last flags are lost: %+v", offline)
	}
	got := missingPeers([]*cluster.Look{
		{Peer: "fleet", Addr: netip.MustParseAddrPort("10.0.0.1:7946")},
		{Peer: "fleet", Addr: netip.MustParseAddrPort("10.0.0.2:7946")},
		{Peer: "east.example.com:7946"},
		{Peer: "eastern"},
	}, diagnosis.ClusterStatus{Offline: offline})
	if want := []diagnosis.MissingPeer{{Peer: "fleet", Address: "10.0.0.2:7946"}, {Peer: "eastern"}}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestDoctor_CountsAPeerOnLocalhostOnce(t *testing.T) {
	t.Parallel()
	look := func(address string) *cluster.Look {
		return &cluster.Look{Peer: "localhost:7948", Addr: netip.MustParseAddrPort(address), Err: errors.New("refused")}
	}
	probes := []*cluster.Look{look("[::1]:7948"), look("127.0.0.1:7948")}
	own := netip.MustParseAddr("192.0.2.20")
	if !repeatsFailure(probes[0], probes, own) || repeatsFailure(probes[1], probes, own) || repeatsFailure(probes[0], probes[:1], own) {
		t.Error("want exactly one failure for each name")
	}
	for offlineAddress, isSame := range map[string]bool{"192.0.2.20:7948": true, "127.0.0.1:7948": true, "192.0.2.20:7947": false, "192.0.2.21:7948": false} {
		view := diagnosis.ClusterStatus{
			Members: []diagnosis.MemberStatus{{Name: "north", Address: "192.0.2.20:7946", Self: true}},
			Offline: []diagnosis.OfflineMember{{Name: "east", Address: offlineAddress}},
		}
		peer := completePeerFinding(peerFinding(probes[1], true), probes[1], view).Peers[0]
		if (peer.Name == "east") != isSame || (len(missingPeers(probes[1:], view)) == 0) != isSame {
			t.Errorf("east was at %s, and the finding is about %+v", offlineAddress, peer)
		}
		if !isSame && peer.Address != "192.0.2.20:7948" { // Another instance may know the member at that address.
			t.Errorf("the finding is about %+v", peer)
		}
	}
}
