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
func (dr *demoRun) liveMembers() []*fleetMember {
	return slices.DeleteFunc(slices.Clone(dr.members), func(m *fleetMember) bool { return m.killed })
}

// expectTokenRequests records that n instances need a new token. That should cause one token
// request if they share tokens, and n requests otherwise.
func (dr *demoRun) expectTokenRequests(n int) {
	if dr.opts.Backend != memoryBackend {
		n = min(n, 1)
	}
	dr.expectedRequests += n
}

// checkTokenRequests checks that the identity provider has counted exactly the expected number of
// requests.
func (dr *demoRun) checkTokenRequests() error {
	if got := dr.idp.Counts().Total; got != dr.expectedRequests {
		return fmt.Errorf("the identity provider counted %d token requests, expected %d", got, dr.expectedRequests)
	}
	return nil
}

func (dr *demoRun) startFleetTitle() string {
	if dr.opts.Backend == gossipBackend {
		return "Three instances start and form a fleet"
	}
	return "Three instances start"
}

func (dr *demoRun) startFleet(ctx context.Context) error {
	begin := time.Now()
	names := dr.deployment.instanceNames()[:initialInstances]
	dr.members = make([]*fleetMember, initialInstances)
	g, gctx := errgroup.WithContext(ctx)
	for n, name := range names {
		g.Go(func() (err error) {
			dr.members[n], err = dr.startMember(gctx, name, dr.deployment.studies()[n])
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	if dr.opts.Backend == gossipBackend {
		if err := dr.awaitConvergence(ctx); err != nil {
			return err
		}
	}
	life := tokenLifetime(time.Since(begin))
	dr.setTokenLifetime(life)
	dr.printf("idp", "tokens expire after %v in this demo; token requests so far: %d", life, dr.idp.Counts().Total)
	return dr.checkTokenRequests()
}

// startMember starts an instance and waits until it can send.
func (dr *demoRun) startMember(ctx context.Context, name string, study proctest.Study) (*fleetMember, error) {
	i, err := dr.deployment.start(ctx, name, dr.settings.oauthSection(name))
	if err != nil {
		return nil, err
	}
	dr.printf(name, "started (process %d)", i.pid())
	if err := proctest.Eventually(ctx, waitTimeout, i.ready); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	if dr.opts.Orthanc {
		dr.printf(name, "the plugin registered the DICOMweb server %q with Orthanc", archive)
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

// checkSeesAllLiveMembers returns an error if c, the cluster status of m, lacks a live member.
func checkSeesAllLiveMembers(m *fleetMember, c clusterStatus, live []*fleetMember) error {
	for _, other := range live {
		if !slices.Contains(c.aliveNames(), other.name) {
			return fmt.Errorf("%s does not see %s", m.name, other.name)
		}
	}
	return nil
}

// awaitJoin waits until a new member sees all live members. It ignores the state of the killed
// member, because gossip takes some seconds to notice its death.
func (dr *demoRun) awaitJoin(ctx context.Context, m *fleetMember) error {
	err := proctest.Eventually(ctx, waitTimeout, func(ctx context.Context) error {
		c, err := m.fetchCluster(ctx)
		if err != nil {
			return err
		}
		return checkSeesAllLiveMembers(m, c, dr.liveMembers())
	})
	if err == nil {
		dr.printf(m.name, "joined the fleet")
	}
	return err
}

// awaitConvergence waits until every live member sees all the others, and all name the same leader.
func (dr *demoRun) awaitConvergence(ctx context.Context) error {
	var leader string
	err := proctest.Eventually(ctx, waitTimeout, func(ctx context.Context) (err error) {
		leader, err = agreedLeader(ctx, dr.liveMembers())
		return err
	})
	if err == nil {
		dr.printf("", "all %d instances are connected; the leader, %s, will request the tokens for %q", len(dr.liveMembers()), leader, archive)
	}
	return err
}

// agreedLeader queries every live member, and returns the leader if all agree. Members can disagree
// for a moment although they all see each other. A member considers a peer as the leader only after
// it has received that peer's credential proof for the server.
func agreedLeader(ctx context.Context, live []*fleetMember) (leader string, err error) {
	for i, m := range live {
		c, err := m.fetchCluster(ctx)
		if err != nil {
			return "", err
		}
		if err := checkSeesAllLiveMembers(m, c, live); err != nil {
			return "", err
		}
		if i == 0 {
			leader = c.leader()
		}
		if l := c.leader(); l == "" || l != leader {
			return "", fmt.Errorf("%s reports %q as the leader, but another instance reports %q", m.name, l, leader)
		}
	}
	return leader, nil
}

// exchangeStudies sends, queries and retrieves one study on each instance. All instances do so at
// once, while none has a token yet.
func (dr *demoRun) exchangeStudies(ctx context.Context) error {
	dr.expectTokenRequests(initialInstances)
	g, gctx := errgroup.WithContext(ctx)
	for _, m := range dr.liveMembers() {
		g.Go(func() error { return dr.roundTripStudy(gctx, m) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	dr.printf("idp", "token requests so far: %d", dr.idp.Counts().Total)
	return dr.checkTokenRequests()
}

func (dr *demoRun) roundTripStudy(ctx context.Context, m *fleetMember) error {
	begin := time.Now()
	if err := m.sendStudy(ctx); err != nil {
		return err
	}
	sent := time.Since(begin)
	found, err := m.query(ctx, m.study)
	if err != nil {
		return fmt.Errorf("%s could not query the archive: %w", m.name, err)
	}
	retrieved, err := m.retrieve(ctx, m.study)
	if err != nil {
		return fmt.Errorf("%s could not retrieve the study: %w", m.name, err)
	}
	n := len(m.study.Instances)
	if found != 1 || retrieved != n {
		return fmt.Errorf("%s found %d studies (expected 1) and retrieved %d images (expected %d)", m.name, found, retrieved, n)
	}
	dr.printf(m.name, "sent %d %s images of %s in %s, found the study, and retrieved %d images", n, m.study.Modality, patientName(m.study), formatMillis(sent), retrieved)
	return nil
}

func formatMillis(d time.Duration) string { return fmt.Sprintf("%d ms", d.Milliseconds()) }

func (dr *demoRun) killAndReplaceTitle() string {
	who := "The leader"
	if dr.opts.Backend != gossipBackend {
		who = "An instance"
	}
	return who + " is killed, and a new instance starts"
}

func (dr *demoRun) killAndReplace(ctx context.Context) error {
	victim, err := dr.pickVictim(ctx)
	if err != nil {
		return err
	}
	if _, err := victim.readCounters(ctx); err != nil { // the final table needs its last counters
		return err
	}
	victim.kill()
	victim.killed = true
	dr.printf(victim.name, "killed with SIGKILL")

	fourth, err := dr.startMember(ctx, dr.deployment.instanceNames()[initialInstances], dr.deployment.studies()[initialInstances])
	if err != nil {
		return err
	}
	dr.members = append(dr.members, fourth)
	if dr.opts.Backend == gossipBackend {
		if err := dr.awaitJoin(ctx, fourth); err != nil {
			return err
		}
	}
	if dr.opts.Backend == memoryBackend {
		dr.expectTokenRequests(1)
	}
	if err := dr.roundTripStudy(ctx, fourth); err != nil {
		return err
	}
	if err := dr.checkTokenSource(ctx, fourth); err != nil {
		return err
	}
	g, gctx := errgroup.WithContext(ctx)
	for _, m := range dr.liveMembers() {
		g.Go(func() error { return m.sendStudy(gctx) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	dr.printf("", "all %d running instances sent a study successfully", len(dr.liveMembers()))
	dr.printf("idp", "token requests so far: %d", dr.idp.Counts().Total)
	return dr.checkTokenRequests()
}

// pickVictim returns the member to kill: the leader with gossip, and otherwise the first instance.
func (dr *demoRun) pickVictim(ctx context.Context) (*fleetMember, error) {
	first := dr.members[0]
	if dr.opts.Backend != gossipBackend {
		return first, nil
	}
	c, err := first.fetchCluster(ctx)
	if err != nil {
		return nil, err
	}
	for _, m := range dr.members {
		if m.name == c.leader() {
			return m, nil
		}
	}
	return nil, fmt.Errorf("the leader %q is not one of the instances", c.leader())
}

// checkTokenSource checks that a new member's metrics report the source of its token that the
// backend implies.
func (dr *demoRun) checkTokenSource(ctx context.Context, m *fleetMember) error {
	c, err := m.readCounters(ctx)
	if err != nil {
		return err
	}
	want := map[string]tokenCounters{
		gossipBackend: {Peer: 1},
		redisBackend:  {Redis: 1},
		memoryBackend: {Acquisitions: 1},
	}[dr.opts.Backend]
	got := c
	got.Local = 0
	if got != want {
		return fmt.Errorf("the metrics of %s report %+v, expected %+v", m.name, got, want)
	}
	source := map[string]string{
		gossipBackend: "got the token from another instance, without a token request",
		redisBackend:  "got the token from Redis, without a token request",
		memoryBackend: "requested its own token, because the memory backend does not share tokens",
	}[dr.opts.Backend]
	dr.printf(m.name, "%s", source)
	return nil
}

// sendDuringRenewal keeps sending from every instance until the token has been renewed in the background,
// and checks that no send was rejected.
func (dr *demoRun) sendDuringRenewal(ctx context.Context) error {
	before, gateBefore := dr.idp.Counts().Total, dr.gate.Counts()
	if err := dr.checkTokenRequests(); err != nil {
		return err
	}
	dr.expectTokenRequests(len(dr.liveMembers()))
	dr.printf("", "%d instances keep sending until the token has been renewed", len(dr.liveMembers()))
	var slowest maxDuration
	err := dr.sendUntil(ctx, &slowest, func() bool {
		return dr.idp.Counts().Granted >= dr.expectedRequests && dr.gate.Counts().Tokens >= gateBefore.Tokens+dr.expectedRequests-before
	})
	if err != nil {
		return err
	}
	after := dr.gate.Counts()
	if rejected := after.Rejected() - gateBefore.Rejected(); rejected > 0 {
		return fmt.Errorf("the archive rejected %d requests during the renewal", rejected)
	}
	dr.printf("", "the archive accepted %d requests and rejected none; the slowest upload took %s", after.Accepted-gateBefore.Accepted, formatMillis(slowest.get()))
	dr.printf("idp", "token requests so far: %d", dr.idp.Counts().Total)
	return dr.checkTokenRequests()
}

// revokeTokens revokes every token at the provider, which the gate notices at once. It checks that
// the next send of each instance still succeeds.
func (dr *demoRun) revokeTokens(ctx context.Context) error {
	before := dr.gate.Counts()
	live := dr.idp.RevokeAll()
	if live == 0 {
		return errors.New("there was no valid token to revoke")
	}
	dr.printf("remote", "now rejects all tokens that were issued so far")
	dr.expectTokenRequests(len(dr.liveMembers()))
	for _, m := range dr.liveMembers() {
		begin := time.Now()
		if err := m.sendStudy(ctx); err != nil {
			return err
		}
		rejected := dr.gate.Counts().Revoked - before.Revoked
		dr.printf(m.name, "upload succeeded in %s; uploads retried after a 401 so far: %d", formatMillis(time.Since(begin)), rejected)
	}
	rejected := dr.gate.Counts().Revoked - before.Revoked
	if rejected == 0 || rejected > len(dr.liveMembers()) {
		return fmt.Errorf("the archive rejected %d requests, expected at least one and at most one per instance", rejected)
	}
	dr.printf("idp", "token requests so far: %d", dr.idp.Counts().Total)
	return dr.checkTokenRequests()
}
