package tokens

import (
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/backend/gossip"
	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/tokens/provider"
)

func TestFillForPeer_IdleLeaderLogsEachOutageOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const message = "client suspended, see case QX4711"
		var refuses atomic.Bool
		server := testServerConfig("x")
		server.Account = &fakeProvider{respond: func(n int) (provider.Response, error) {
			if refuses.Load() {
				return provider.Response{}, &provider.Error{Code: provider.CodeScope, Err: errors.New(message)}
			}
			return newFakeProvider(time.Minute).respond(n)
		}}
		join := newGossipFleet(t)
		logs := map[string]*logtest.Buffer{}
		sources := map[string]*Source{}
		var fleet *cluster.Cluster
		for range 2 {
			member := join().(*gossip.Member)
			fleet = member.Cluster
			name := fleet.Self().Name
			logs[name] = new(logtest.Buffer)
			sources[name] = mustOpen(t, Config{Backend: member, Log: logs[name].Logger(slog.LevelWarn)}, server).Sources()[0]
		}
		time.Sleep(5 * time.Second)
		order := fleet.Order(sources[fleet.Self().Name].Key())
		leader := order[0].Name
		requester := sources[order[1].Name]
		for outage := 1; outage <= 2; outage++ {
			refuses.Store(true)
			for range 2 {
				if _, err := requester.Token(t.Context()); err == nil || !strings.Contains(err.Error(), leader) {
					t.Errorf("the error does not name %s: %v", leader, err)
				}
				time.Sleep(backend.MaxBackoff)
			}
			if logs[leader].CountLines(message) != outage {
				t.Errorf("the leader's log after outage %d:\n%s", outage, logs[leader])
			}
			refuses.Store(false)
			provenToken(t, requester.manager, "x")
			time.Sleep(time.Minute)
		}
	})
}
