package node

import (
	"context"
	"fmt"
	"reflect"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend/gossip"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/memnet"
)

// newLoneMember returns a gossip backend that has not joined any peer.
func newLoneMember(t *testing.T, page string) *gossipBackend {
	t.Helper()
	m, err := gossip.NewMember(cluster.Config{Name: "a", Network: memnet.New(1).Host("10.0.0.1"), AllowInsecure: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = m.Close(context.Background()) })
	return &gossipBackend{Member: m, uiEndpoint: page}
}

func TestMemberSummary_FollowsTheTransferStateWithACooldown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newLoneMember(t, "https:8043")
		var state atomic.Value
		state.Store(diagnosis.SendingUnknown)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			defer close(done)
			s.publishSummary(ctx, func() memberSummary {
				return memberSummary{sending: state.Load().(diagnosis.SendingState), flags: new(diagnosis.MemberFlags)}
			})
		}()
		wantSummary := func(want diagnosis.SendingState) {
			synctest.Wait()
			if got, page := parseMemberSummary(s.Cluster.Status().Self); got != want || page != "https://10.0.0.1:8043/dicomweb-oauth/ui/" {
				t.Errorf("says %q and %q, want %q", got, page, want)
			}
		}
		wantSummary(diagnosis.SendingUnknown)
		state.Store(diagnosis.SendingOK)
		time.Sleep(summaryCooldown - 1)
		wantSummary(diagnosis.SendingUnknown)
		time.Sleep(time.Minute)
		wantSummary(diagnosis.SendingOK)
		state.Store(diagnosis.SendingStopped)
		time.Sleep(summaryPollInterval)
		wantSummary(diagnosis.SendingStopped)
		cancel()
		<-done
	})
}

func TestDoctor_DoesNotBlameTheSettingsOfAStartingMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		member := newLoneMember(t, "https:65535")
		var derived atomic.Bool
		wantExcuse := func(want bool) {
			t.Helper()
			synctest.Wait()
			self := member.Cluster.Self()
			if note, isExcused := excuseForNotSharing(self, "pacs", self.Meta.Version); isExcused != want {
				t.Errorf("the note is %+v; want an excuse: %v", note, want)
			}
		}
		wantExcuse(true)
		go member.publishSummary(t.Context(), func() memberSummary {
			return memberSummary{sending: diagnosis.SendingUnknown, starting: !derived.Load()}
		})
		time.Sleep(time.Minute)
		wantExcuse(true)
		derived.Store(true)
		time.Sleep(startingPollInterval)
		wantExcuse(false)
	})
}

func TestMemberSummary_AcceptsOnlyKnownStatesAndTheMembersAddress(t *testing.T) {
	t.Parallel()
	const here = "://10.0.0.2:8042/dicomweb-oauth/ui/"
	for note, want := range map[string][2]string{
		"":                                 {},
		"yes":                              {"yes", ""},
		"at_risk http:8042":                {"at_risk", "http" + here},
		"partly https:8042 more":           {"partly", "https" + here},
		"no +fuw":                          {"no", ""},
		"no http:8042 +fuw":                {"no", "http" + here},
		"later http:8042":                  {"", "http" + here},
		"no javascript:8042":               {"no", ""},
		"no http:0":                        {"no", ""},
		"no http:80420":                    {"no", ""},
		"no http:8042@evil":                {"no", ""},
		"no http://evil:80":                {"no", ""},
		"<script>alert(1)</script> http:-": {},
	} {
		sending, page := parseMemberSummary(cluster.MemberStatus{Addr: "10.0.0.2:7946", Note: note})
		if got := [2]string{string(sending), page}; got != want {
			t.Errorf("%q: %q, want %q", note, got, want)
		}
	}
	if _, page := parseMemberSummary(cluster.MemberStatus{Addr: "[fd00::2]:7946", Note: "yes http:8042"}); page != "http://[fd00::2]:8042/dicomweb-oauth/ui/" {
		t.Errorf("IPv6: %s", page)
	}
}

func TestWebUIEndpoint_OfASidecarFollowsAdminListen(t *testing.T) {
	t.Parallel()
	own := config.TLSFiles{CertFile: "c", KeyFile: "k"}
	for addr, want := range map[string]string{"127.0.0.1:8044": "", "localhost:8044": "", "[::1]:8044": "", ":8044": "8044", "10.0.0.2:8044": "8044"} {
		for scheme, files := range map[string]config.TLSFiles{"http": {}, "https": own} {
			full := want
			if want != "" {
				full = fmt.Sprintf("%s:%s", scheme, want)
			}
			if got := webUIEndpoint(&config.Config{Sidecar: config.Sidecar{AdminListen: addr, ListenTLS: files}}); got != full {
				t.Errorf("%s, %s: %q, want %q", addr, scheme, got, full)
			}
		}
	}
}

func TestMemberFlags_FitTheNoteAndAreUnknownIfMissing(t *testing.T) {
	t.Parallel()
	all := diagnosis.MemberFlags{HasList: true, Forwards: true, ForwardsToAll: true, Waiting: true, Held: true, Lost: true, Fault: true, MayBeOver: true}
	longest := "at_risk https:65535" + formatMemberFlags(&all)
	if len(longest) > 32 {
		t.Errorf("%q would be truncated", longest)
	}
	for note, want := range map[string]*diagnosis.MemberFlags{
		"": nil, "yes http:8042": nil, "yes http:8042 starting": nil, "yes +": {}, longest: &all,
		"yes +uwx":                 {HasList: true, ProxyList: true, Waiting: true},
		"yes http:8042 +huz later": {HasList: true, Held: true},
		"no +flw":                  {Forwards: true, Lost: true, Waiting: true},
	} {
		if got := parseMemberFlags(note); !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %+v, want %+v", note, got, want)
		}
	}
}
