//go:build chaos

package bench

import (
	"fmt"
	"os"
	"testing"
	"time"
)

// starts measures how long a sidecar takes until it is live.
func starts(t *testing.T) *section {
	const live = "until it answers, s"
	s := newStage(t)
	usersLine(t) // now: it is no part of a start
	out := &section{
		title: "Start a sidecar", columns: []string{live}, why: startWhy,
		about: "Each server has its own client at the provider.",
	}
	for _, n := range []int{1, maxClients} {
		servers, turns := s.clientsServers(t, "https://archive.example", n), 0
		c := &contest{name: fmt.Sprint("servers: ", n), afresh: true, goals: []goal{{entrant: product, column: live, most: 0.3}}}
		c.entrants = []entrant{{product, func(t *testing.T) figures {
			turns++
			began := time.Now()
			sidecar := s.sidecar(t, fmt.Sprint("ours-", n, "-", turns), os.Getenv(binaryVar), servers)
			defer sidecar.Stop()
			return figures{live: time.Since(began).Seconds()}
		}}}
		c.hold(t, rounds())
		out.contests = append(out.contests, c)
	}
	return out
}

// clientsServers returns servers that have a client and a secret file each.
func (s *stage) clientsServers(t *testing.T, url string, n int) map[string]any {
	t.Helper()
	servers := map[string]any{}
	for i := range n {
		server := s.server(url)
		server["ClientId"] = clientID(i)
		server["ClientSecretFile"] = s.file(t, fmt.Sprint("client-secret-", i), []byte(clientSecret))
		servers[fmt.Sprint("archive-", i)] = server
	}
	return servers
}

// scenes are what atRest looks at, each in a process of its own.
var scenes = []struct {
	name string
	set  func(*testing.T, *stage) scene
}{
	{"1 server", servers(1)},
	{"50 servers", servers(50)},
	{"200 servers", servers(200)},
	{"1,000 callers", thousandCallers},
	{"3 members", members(3)},
	{"10 members", members(10)},
	{"50 members", members(50)},
	{"200 members", members(200)},
}

// The columns of processes that nobody uses.
const (
	idle = "processor time, ms a second"
	sent = "bytes sent a second"
)

// settling is how long the scenes are left alone before they are measured: members go on
// making the connections that they then keep.
const settling = 100 * time.Second

// atRest looks at processes that nobody uses. They start one scene after the other and are
// measured at the same time: what is at rest leaves the processor to the others.
func atRest(t *testing.T) *section {
	all := make([]*stageHand, len(scenes))
	for i, s := range scenes {
		all[i] = startScene(t, s.name)
		all[i].await(t)
	}
	time.Sleep(settling)
	for _, hand := range all {
		must(t, hand.measure.Close())
	}
	out := &section{
		title: "Leave instances idle", columns: []string{memory, idle, sent}, wide: true, why: restWhy,
		about: fmt.Sprintf("Measured for %.0f s after one use. Memory includes program text. Bytes are without the headers of IP, TCP and UDP.", period.Seconds()),
	}
	for i, hand := range all {
		c := &contest{name: scenes[i].name}
		if c.name == "50 members" {
			c.goals = []goal{{entrant: sidecars, column: sent, most: 1000}, {entrant: sidecars, column: idle, most: 2}}
		}
		found := hand.figures(t)
		for _, name := range []string{sidecars, orthancs, alone} {
			if f := found[name]; f != nil {
				c.add(name, f)
			}
		}
		out.contests = append(out.contests, c)
	}
	return out
}
