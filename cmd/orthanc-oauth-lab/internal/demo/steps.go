package demo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"orthanc-oauth/internal/testkit/proctest"

	"golang.org/x/sync/errgroup"
)

// initialInstances is how many instances start at first. One more joins later.
const initialInstances = 3

// waitTimeout is how long a condition may take to become true.
const waitTimeout = 30 * time.Second

// liveMembers returns the members that have not been killed.
func (s *demoRun) liveMembers() []*fleetMember {
	return slices.DeleteFunc(slices.Clone(s.members), func(m *fleetMember) bool { return m.killed })
}

// expectTokenRequests records that n instances need a new token. That should cause one token
// request if they share tokens, and n requests otherwise.
func (s *demoRun) expectTokenRequests(n int) {
	if s.opts.Backend != memoryBackend {
		n = min(n, 1)
	}
	s.expectedRequests += n
}

// checkTokenRequests checks that the identity provider has counted exactly the expected number of
// requests.
func (s *demoRun) checkTokenRequests() error {
	if got := s.idp.Counts().Total; got != s.expectedRequests {
		return fmt.Errorf("the identity provider counted %d token requests, expected %d", got, s.expectedRequests)
	}
	return nil
}

func (s *demoRun) startFleetTitle() string {
	if s.opts.Backend == gossipBackend {
		return "Three instances join"
	}
	return "Three instances start"
}

func (s *demoRun) startFleet(ctx context.Context) error {
	begin := time.Now()
	names := s.deployment.instanceNames()[:initialInstances]
	s.members = make([]*fleetMember, initialInstances)
	g, gctx := errgroup.WithContext(ctx)
	for n, name := range names {
		g.Go(func() (err error) {
			s.members[n], err = s.startMember(gctx, name, s.deployment.studies()[n])
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	if s.opts.Backend == gossipBackend {
		if err := s.awaitConvergence(ctx); err != nil {
			return err
		}
	}
	life := tokenLifetime(time.Since(begin))
	s.setLifetime(life)
	s.printf("idp", "tokens live %v in this story; token requests so far: %d", life, s.idp.Counts().Total)
	return s.checkTokenRequests()
}

// startMember starts an instance and waits until it can send.
func (s *demoRun) startMember(ctx context.Context, name string, study proctest.Study) (*fleetMember, error) {
	i, err := s.deployment.start(ctx, name, s.settings.oauthSection(name))
	if err != nil {
		return nil, err
	}
	s.printf(name, "up, pid %d", i.pid())
	if err := proctest.Eventually(ctx, waitTimeout, i.ready); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	if s.opts.Orthanc {
		s.printf(name, "the plugin has registered %q: nothing stands under DicomWeb.Servers", archive)
	}
	return &fleetMember{instance: i, name: name, study: study}, nil
}

// clusterStatus is the part of the response to GET /dicomweb-oauth/cluster that the demo needs.
type clusterStatus struct {
	Data struct {
		Members []struct{ Name, State string }
		Leaders []struct{ Server, Leader string }
	}
}

func (m *fleetMember) fetchCluster(ctx context.Context) (c clusterStatus, err error) {
	err = m.admin().Get(ctx, "/dicomweb-oauth/cluster", &c)
	return c, err
}

func (c clusterStatus) aliveNames() (names []string) {
	for _, m := range c.Data.Members {
		if m.State == "alive" {
			names = append(names, m.Name)
		}
	}
	slices.Sort(names)
	return names
}

func (c clusterStatus) leader() string {
	for _, l := range c.Data.Leaders {
		if l.Server == archive {
			return l.Leader
		}
	}
	return ""
}

// checkSeesAll returns an error if c, the cluster status of m, lacks a live member.
func (s *demoRun) checkSeesAll(m *fleetMember, c clusterStatus) error {
	for _, other := range s.liveMembers() {
		if !slices.Contains(c.aliveNames(), other.name) {
			return fmt.Errorf("%s does not see %s", m.name, other.name)
		}
	}
	return nil
}

// awaitJoin waits until a new member sees all live members. It ignores the state of the killed
// member, because gossip takes some seconds to notice its death.
func (s *demoRun) awaitJoin(ctx context.Context, m *fleetMember) error {
	err := proctest.Eventually(ctx, waitTimeout, func(ctx context.Context) error {
		c, err := m.fetchCluster(ctx)
		if err != nil {
			return err
		}
		return s.checkSeesAll(m, c)
	})
	if err == nil {
		s.printf(m.name, "has joined")
	}
	return err
}

// awaitConvergence waits until every live member sees all the others, and all name the same leader.
func (s *demoRun) awaitConvergence(ctx context.Context) error {
	var leader string
	err := proctest.Eventually(ctx, waitTimeout, func(ctx context.Context) (err error) {
		leader, err = s.agreedLeader(ctx)
		return err
	})
	if err == nil {
		s.printf("", "all %d see each other; all name %s as the leader for %q", len(s.liveMembers()), leader, archive)
	}
	return err
}

// agreedLeader queries every live member, and returns the leader if all agree. Seeing each other is
// not enough: until a member has received a peer's credential proof for the server, it skips that
// peer and names the next one as the leader.
func (s *demoRun) agreedLeader(ctx context.Context) (leader string, err error) {
	for i, m := range s.liveMembers() {
		c, err := m.fetchCluster(ctx)
		if err != nil {
			return "", err
		}
		if err := s.checkSeesAll(m, c); err != nil {
			return "", err
		}
		if i == 0 {
			leader = c.leader()
		}
		if l := c.leader(); l == "" || l != leader {
			return "", fmt.Errorf("%s says that %q leads, another said %q", m.name, l, leader)
		}
	}
	return leader, nil
}

// exchangeStudies sends, queries and retrieves one study on each instance. All instances do so at
// once, while none has a token yet.
func (s *demoRun) exchangeStudies(ctx context.Context) error {
	s.expectTokenRequests(initialInstances)
	g, gctx := errgroup.WithContext(ctx)
	for _, m := range s.liveMembers() {
		g.Go(func() error { return s.roundTripStudy(gctx, m) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	s.printf("idp", "token requests so far: %d", s.idp.Counts().Total)
	return s.checkTokenRequests()
}

func (s *demoRun) roundTripStudy(ctx context.Context, m *fleetMember) error {
	begin := time.Now()
	if err := m.sendStudy(ctx); err != nil {
		return err
	}
	sent := time.Since(begin)
	found, err := m.query(ctx, m.study)
	if err != nil {
		return fmt.Errorf("%s queries: %w", m.name, err)
	}
	back, err := m.retrieve(ctx, m.study)
	if err != nil {
		return fmt.Errorf("%s retrieves: %w", m.name, err)
	}
	n := len(m.study.Instances)
	if found != 1 || back != n {
		return fmt.Errorf("%s found %d studies, want 1, and got %d instances back, want %d", m.name, found, back, n)
	}
	s.printf(m.name, "%s, %d %s instances: sent in %s, found, %d back", patientName(m.study), n, m.study.Modality, formatMillis(sent), back)
	return nil
}

func formatMillis(d time.Duration) string { return fmt.Sprintf("%d ms", d.Milliseconds()) }

func (s *demoRun) killAndReplaceTitle() string {
	who := "The leader"
	if s.opts.Backend != gossipBackend {
		who = "An instance"
	}
	return who + " is killed; a fourth starts after that"
}

func (s *demoRun) killAndReplace(ctx context.Context) error {
	victim, err := s.pickVictim(ctx)
	if err != nil {
		return err
	}
	if _, err := victim.readCounters(ctx); err != nil { // the final table needs its last counters
		return err
	}
	victim.kill()
	victim.killed = true
	s.printf(victim.name, "killed with SIGKILL")

	fourth, err := s.startMember(ctx, s.deployment.instanceNames()[initialInstances], s.deployment.studies()[initialInstances])
	if err != nil {
		return err
	}
	s.members = append(s.members, fourth)
	if s.opts.Backend == gossipBackend {
		if err := s.awaitJoin(ctx, fourth); err != nil {
			return err
		}
	}
	if s.opts.Backend == memoryBackend {
		s.expectTokenRequests(1)
	}
	if err := s.roundTripStudy(ctx, fourth); err != nil {
		return err
	}
	if err := s.checkTokenSource(ctx, fourth); err != nil {
		return err
	}
	g, gctx := errgroup.WithContext(ctx)
	for _, m := range s.liveMembers() {
		g.Go(func() error { return m.sendStudy(gctx) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	s.printf("", "all %d have sent; nobody waited for the dead one", len(s.liveMembers()))
	s.printf("idp", "token requests so far: %d", s.idp.Counts().Total)
	return s.checkTokenRequests()
}

// pickVictim returns the member to kill: the leader with gossip, and otherwise the first instance.
func (s *demoRun) pickVictim(ctx context.Context) (*fleetMember, error) {
	first := s.members[0]
	if s.opts.Backend != gossipBackend {
		return first, nil
	}
	c, err := first.fetchCluster(ctx)
	if err != nil {
		return nil, err
	}
	for _, m := range s.members {
		if m.name == c.leader() {
			return m, nil
		}
	}
	return nil, fmt.Errorf("the leader %q is none of the instances", c.leader())
}

// checkTokenSource checks that a new member's metrics report the source of its token that the
// backend implies.
func (s *demoRun) checkTokenSource(ctx context.Context, m *fleetMember) error {
	c, err := m.readCounters(ctx)
	if err != nil {
		return err
	}
	want := map[string]tokenCounters{
		gossipBackend: {Peer: 1},
		redisBackend:  {Redis: 1},
		memoryBackend: {Acquisitions: 1},
	}[s.opts.Backend]
	got := c
	got.Local = 0
	if got != want {
		return fmt.Errorf("the metrics of %s say %+v, expected %+v", m.name, got, want)
	}
	source := map[string]string{
		gossipBackend: `its token came from a peer (source="peer" in its metrics)`,
		redisBackend:  `its token came from Redis (source="redis" in its metrics)`,
		memoryBackend: "it asked for a token of its own: memory is not shared",
	}[s.opts.Backend]
	s.printf(m.name, "%s", source)
	return nil
}

// rollOver keeps sending from every instance until the token has been renewed in the background,
// and checks that no send was rejected.
func (s *demoRun) rollOver(ctx context.Context) error {
	before, gateBefore := s.idp.Counts().Total, s.gate.Counts()
	if err := s.checkTokenRequests(); err != nil {
		return err
	}
	s.expectTokenRequests(len(s.liveMembers()))
	s.printf("", "sending from %d instances until it happens", len(s.liveMembers()))
	var slowest maxDuration
	err := s.sendUntil(ctx, &slowest, func() bool {
		return s.idp.Counts().Granted >= s.expectedRequests && s.gate.Counts().Tokens >= gateBefore.Tokens+s.expectedRequests-before
	})
	if err != nil {
		return err
	}
	after := s.gate.Counts()
	if refused := after.Rejected() - gateBefore.Rejected(); refused > 0 {
		return fmt.Errorf("the remote refused %d requests with an outdated token", refused)
	}
	s.printf("", "%d requests accepted meanwhile, 0 refused, slowest send %s", after.Accepted-gateBefore.Accepted, formatMillis(slowest.get()))
	s.printf("idp", "token requests so far: %d", s.idp.Counts().Total)
	return s.checkTokenRequests()
}

// revokeTokens revokes every token at the provider, which the gate notices at once. It checks that
// the next send of each instance still succeeds.
func (s *demoRun) revokeTokens(ctx context.Context) error {
	before := s.gate.Counts()
	live := s.idp.RevokeAll()
	if live == 0 {
		return errors.New("there was no live token to revoke")
	}
	s.printf("remote", "refuses every token issued so far")
	s.expectTokenRequests(len(s.liveMembers()))
	for _, m := range s.liveMembers() {
		begin := time.Now()
		if err := m.sendStudy(ctx); err != nil {
			return err
		}
		refused := s.gate.Counts().Revoked - before.Revoked
		s.printf(m.name, "send succeeded in %s; refused with 401 and replayed so far: %d", formatMillis(time.Since(begin)), refused)
	}
	refused := s.gate.Counts().Revoked - before.Revoked
	if refused == 0 || refused > len(s.liveMembers()) {
		return fmt.Errorf("the remote refused %d requests, expected at least 1 and at most one for each instance", refused)
	}
	s.printf("idp", "token requests so far: %d", s.idp.Counts().Total)
	return s.checkTokenRequests()
}
