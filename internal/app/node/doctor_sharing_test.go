package node

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"

	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/testkit/redistest"
)

// The test changes Version while the other member starts, so it must not run in parallel.
func TestDoctor_DoesNotBlameTheSettingsOfAnotherVersion(t *testing.T) {
	env, ownVersion := newDoctorEnv(t, envFault{}), Version
	t.Cleanup(func() { Version = ownVersion })
	Version = "0.9.0"
	section := env.joinDifferentMember(t, "Scope", "another")
	Version = ownVersion
	n, _ := startNode(t, section)
	eventually(t, func() error {
		report := n.doctor.RunChecks(t.Context())
		for _, group := range report.Groups {
			for _, f := range group.Findings {
				if f.Name == "configuration" && f.State == doctor.StateNote && strings.Contains(f.Observed, "runs version 0.9.0") {
					return nil
				}
			}
		}
		return fmt.Errorf("no note about the member of another version in %+v", report)
	})
}

// Without channels, no message tells an instance of a renewal.
func TestDoctor_ListsTheTokenThatIsInRedisNow(t *testing.T) {
	t.Parallel()
	env := newDoctorEnv(t, envFault{})
	server := redistest.Start(t)
	server.Do("ACL", "SETUSER", "default", "resetchannels")
	section := env.configSection(env.secret, redisSettings(server, nil))
	n, _ := startNode(t, section)
	other, _ := startNode(t, section)
	getDoctorReport(t, n)
	renewed, err := other.renewToken(t.Context(), "pacs")
	if err != nil {
		t.Fatal(err)
	}
	report, text := getDoctorReport(t, n)
	if len(report.SharedTokens) != 1 || report.SharedTokens[0].TokenID != renewed.TokenID {
		t.Errorf("got %+v, want the ID %s", report.SharedTokens, renewed.TokenID)
	}
	for _, token := range env.idp.Tokens() {
		if strings.Contains(text, token) {
			t.Error("the report contains a token")
		}
	}
	server.Kill()
	eventually(t, func() error {
		if report, _ := getDoctorReport(t, n); len(report.SharedTokens) > 0 {
			return fmt.Errorf("without Redis, the report lists %+v", report.SharedTokens)
		}
		return nil
	})
}

func TestDoctor_OnlyNotesPastEvictions(t *testing.T) {
	t.Parallel()
	env := newDoctorEnv(t, envFault{})
	server := redistest.Start(t, "maxmemory 4mb", "maxmemory-policy allkeys-lru")
	for i := range 64 {
		server.Do("SETRANGE", "other:"+strconv.Itoa(i), "200000", "x")
	}
	server.Do("CONFIG", "SET", "maxmemory", "1gb")
	n, _ := startNode(t, env.configSection(env.secret, redisSettings(server, nil)))
	if report := n.doctor.RunChecks(t.Context()); !report.OK || stateOf(report, "redis memory") != doctor.StateNote {
		t.Errorf("%+v", report)
	}
}

func TestDoctor_NotesMissingChannelRights(t *testing.T) {
	t.Parallel()
	env := newDoctorEnv(t, envFault{})
	server := redistest.Start(t)
	n, _ := startNode(t, env.configSection(env.secret, redisSettings(server, nil)))
	for rule, want := range map[string]doctor.State{"resetchannels": doctor.StateNote, "-publish": doctor.StateNote, "-subscribe": doctor.StateNote, "-info": ""} {
		server.Do("ACL", "SETUSER", "default", "allchannels", "+@all", rule)
		if report := n.doctor.RunChecks(t.Context()); !report.OK || stateOf(report, "redis channel") != want {
			t.Errorf("%s: %+v", rule, report)
		}
	}
}

func TestDoctor_PassesASeedThatListsOnlyItself(t *testing.T) {
	t.Parallel()
	env, port := newDoctorEnv(t, envFault{}), redistest.FreePort(t)
	seed, _ := startNode(t, env.gossipSection(port, "", "127.0.0.1:"+port))
	startNode(t, env.gossipSection(redistest.FreePort(t), "", "127.0.0.1:"+port))
	eventually(t, func() error {
		if report := seed.doctor.RunChecks(t.Context()); !report.OK || stateOf(report, "peers") != doctor.StateNote {
			return fmt.Errorf("%+v", report)
		}
		return nil
	})
}

func TestCompletePeerFinding_OnlyNotesAFailureInTheOtherIPFamily(t *testing.T) {
	t.Parallel()
	for isRedundant, want := range map[bool]doctor.State{true: doctor.StateNote, false: doctor.StateFailed} {
		probe := &cluster.Look{Peer: "fleet", Addr: netip.MustParseAddrPort("[fd00::1]:7946"), Err: errors.New("no route"), Redundant: isRedundant}
		if got := completePeerFinding(peerFinding(probe, true), probe, diagnosis.ClusterStatus{}); got.State != want {
			t.Errorf("redundant: %v, finding: %+v", isRedundant, got)
		}
	}
}

func TestLastOfTwoInstances_ReportsItsPeerOnce(t *testing.T) {
	t.Parallel()
	env, peerPort := newDoctorEnv(t, envFault{}), redistest.FreePort(t)
	section := env.gossipSection(peerPort, "")
	section["Gossip"].(map[string]any)["Name"] = "there"
	peer, _ := startNode(t, section)
	n, _ := startNode(t, env.gossipSection(redistest.FreePort(t), "", "127.0.0.1:"+peerPort))
	awaitSharedKey(t, []*Node{n, peer})
	closeNode(t, peer)
	eventually(t, func() error {
		status := n.status(t.Context())
		if status.Status != diagnosis.Degraded || len(status.Situation) != 1 || !slices.Equal(status.Situation[0].Reasons, status.Reasons) {
			return fmt.Errorf("one notice must stand for the reason: %+v", status)
		}
		return nil
	})
	report := n.doctor.RunChecks(t.Context())
	members, _ := findFailure(report, "members")
	probe, err := findFailure(report, "peer")
	if err != nil || members.CausedBy != probe.Name || len(probe.Peers) != 1 || probe.Peers[0].Name != "there" {
		t.Errorf("%+v", report)
	}
}

func TestDoctor_CallsAPeerOfflineOnlyWhileItDoesNotRespond(t *testing.T) {
	t.Parallel()
	env := newDoctorEnv(t, envFault{})
	peerPort := redistest.FreePort(t)
	peer, _ := startNode(t, env.gossipSection(peerPort, ""))
	n, _ := startNode(t, env.gossipSection(redistest.FreePort(t), "", "127.0.0.1:"+peerPort))
	awaitSharedKey(t, []*Node{n, peer})
	awaitReport := func(want, unwanted string) {
		t.Helper()
		eventually(t, func() error {
			report := n.doctor.RunChecks(t.Context())
			var text string
			for _, group := range report.Groups {
				for _, f := range group.Findings {
					text += fmt.Sprintln(f.Observed, f.Fix)
					for _, peer := range f.Peers {
						text += fmt.Sprintln(peer.Attention)
					}
				}
			}
			if report.OK || !strings.Contains(text, want) || strings.Contains(text, unwanted) {
				return fmt.Errorf("want a failure with %q and without %q: %s", want, unwanted, text)
			}
			return nil
		})
	}
	closeNode(t, peer)
	awaitReport("has been offline", "disconnected")
	otherSecret := base64.StdEncoding.EncodeToString([]byte("another gossip secret, 32 bytes."))
	startNode(t, env.gossipSection(peerPort, otherSecret))
	awaitReport("has been disconnected from gossip", "offline")
}

func TestCompletePeerFinding_KeepsTheUnsentStudiesOfAPeerThatResponds(t *testing.T) {
	t.Parallel()
	addr := netip.MustParseAddrPort("10.0.0.2:7946")
	view := diagnosis.ClusterStatus{Offline: []diagnosis.OfflineMember{{Name: "north", Address: addr.String(), Flags: &diagnosis.MemberFlags{Held: true}}}}
	for name, probe := range map[string]*cluster.Look{
		"another secret": {Addr: addr, Err: errors.New("refused"), OtherKey: true},
		"a certificate":  {Addr: addr, Err: errors.New("expired"), BadCertificate: true, Advice: "replace it"},
		"only TCP":       {Addr: addr, Packets: errors.New("timeout")},
	} {
		got := completePeerFinding(peerFinding(probe, true), probe, view)
		if !strings.HasSuffix(got.Observed, "north is disconnected from gossip. It had unsent studies.") {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestExcuseForNotSharing_AdvisesNoUpgradeOfAGoProgram(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"", "0.3.1", "1.8.0"} {
		note, isExcused := excuseForNotSharing(cluster.Member{Name: "viewer", Meta: cluster.Meta{Version: version}}, "pacs", "1.8.0")
		if !isExcused || strings.Contains(note.Fix, "upgrade") || !strings.Contains(note.Fix, adviseOnSameSettings("pacs")) {
			t.Errorf("version %q: %+v", version, note)
		}
	}
}

// Both servers have one cache key while their secrets are equal, so the second member has the first one's key.
func TestDoctor_FindsTheForgottenFileOfASecondServer(t *testing.T) {
	t.Parallel()
	const newSecret = "the-second-secret-of-some-length"
	env := newTestEnv(t)
	start := func(researchSecret string, gossip map[string]any) *Node {
		section := env.configSection(secretFile(t, newSecret), gossip)
		servers := section["Servers"].(map[string]any)
		servers["research"] = withSetting(servers["pacs"], "ClientSecretFile", secretFile(t, researchSecret))
		n, _ := startNode(t, section)
		return n
	}
	done := start(newSecret, gossipSettings("done"))
	backend := done.backend.(*gossipBackend)
	forgotten := start(oldSecret, gossipSettings("forgotten", backend.Cluster.Addr().String()))
	eventually(t, func() error {
		findings := backend.checkTokenSharing(t.Context(), done.currentState().servers)
		if len(findings) != 1 || findings[0].State != doctor.StateFailed || findings[0].Server != "research" {
			return fmt.Errorf("the doctor says %+v", findings)
		}
		return nil
	})
	if findings := done.checkSecretsOfClients(t.Context()); len(findings) != 0 {
		t.Errorf("with equal secrets: %+v", findings)
	}
	findings := forgotten.checkSecretsOfClients(t.Context())
	if len(findings) != 1 || findings[0].State != doctor.StateNote || findings[0].Observed != "server pacs has the same client as research, but a different secret" {
		t.Errorf("with different secrets: %+v", findings)
	}
}
