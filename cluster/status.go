package cluster

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"orthanc-oauth/internal/netx/netutil"
	"orthanc-oauth/internal/util/oscmd"
)

// Status describes the cluster for operators, as this node sees it. It contains no secrets.
type Status struct {
	Cluster      string            `json:"cluster"` // the cluster name
	Self         MemberStatus      `json:"self"`
	Members      []MemberStatus    `json:"members"`
	Lost         []LostStatus      `json:"lost,omitempty"` // members that disappeared in the past day and have not returned at that address
	Joined       bool              `json:"joined"`
	JoinError    string            `json:"join_error,omitempty"`
	Unreachable  []string          `json:"unreachable,omitempty"` // one message, with advice, for each wrong advertised address, including this node's, and each rejected certificate
	Fingerprints []string          `json:"fingerprints"`
	Secured      bool              `json:"secured"` // a gossip secret is configured
	Refused      map[string]uint64 `json:"refused"` // refused connections, members and packets since the start, by kind, side and reason
}

// MemberStatus describes one live member.
type MemberStatus struct {
	ID           string   `json:"id"`
	Name         string   `json:"name"`
	Addr         string   `json:"addr"`
	State        string   `json:"state"`
	Version      string   `json:"version,omitempty"` // version of the program
	Note         string   `json:"note,omitempty"`
	Fingerprints []string `json:"fingerprints"`
	Protocol     [2]uint8 `json:"protocol"`
	RTTMillis    float64  `json:"rtt_ms,omitempty"`
}

// LostStatus is an address at which a member was last seen, and how many seconds ago that was.
type LostStatus struct {
	Addr  string `json:"addr"`
	Since int    `json:"since_seconds"`
	Name  string `json:"name,omitempty"` // the member's display name
	Note  string `json:"note,omitempty"` // the member's last note
}

// Status returns the current state of the cluster.
func (c *Cluster) Status() Status {
	s := Status{
		Cluster:      c.cfg.ClusterName,
		Self:         c.memberStatus(c.Self()),
		Joined:       c.hasJoined(),
		Unreachable:  c.reachabilityProblems(),
		Fingerprints: formatFingerprints(c.transport.keyring.Load().fingerprints),
		Secured:      len(c.cfg.Secrets) > 0,
		Refused:      c.metrics.totals.counts(),
	}
	for _, m := range c.Members() {
		s.Members = append(s.Members, c.memberStatus(m))
	}
	s.Lost = c.departed.lostStatus(c.Members())
	c.joinMu.Lock()
	defer c.joinMu.Unlock()
	if c.joinErr != nil {
		s.JoinError = c.joinErr.Error()
	}
	return s
}

// These are the states that [Cluster.Trouble] returns.
const (
	StateAlone       = "alone"       // no other instance is a member
	StateUnbound     = "unbound"     // the port cannot be bound
	StateUnreachable = "unreachable" // a member cannot be reached at its advertised address
)

// Trouble reports why this node is not connected to all of its peers. State is [StateAlone],
// [StateUnbound] or [StateUnreachable], and reason is an explanation for operators. Both are empty
// if there is no problem.
func (c *Cluster) Trouble() (state, reason string) {
	if err := c.lastBindError(); err != nil {
		return StateUnbound, err.Error() + bindHint(err, c.bind.Port())
	}
	if list := c.reachabilityProblems(); len(list) > 0 {
		return StateUnreachable, strings.Join(list, "; ")
	}
	if len(c.Members()) > 1 && c.hasJoined() {
		return "", ""
	}
	missing := c.MissingPeers()
	// AllowedCIDRs cannot explain why a node has lost contact, but a certificate can expire at any time.
	explainsSilence := func(l *Look) bool { return l.BadCertificate || l.Advice != "" && !c.hasJoined() }
	if i := slices.IndexFunc(missing, explainsSilence); i >= 0 {
		return StateAlone, missing[i].Err.Error() + "; " + missing[i].Advice
	}
	silence := "no other instance has responded yet" + describeTried(missing)
	c.joinMu.Lock()
	defer c.joinMu.Unlock()
	switch {
	case errors.Is(c.joinErr, errOwnPeers):
		return StateAlone, errOwnPeers.Error()
	case !c.HasPeers():
		return StateAlone, "Gossip.Peers is empty and no other instance has joined"
	case c.hasJoined():
		return StateAlone, "lost contact with all other instances; check that they are running and that the gossip port is open for TCP and UDP"
	case errors.Is(c.joinErr, errWrongKey):
		return StateAlone, silence + "; a peer has a different gossip secret or cluster name" + c.transport.keyring.Load().base64Hint
	}
	if cause, _ := netutil.DNSHint(c.joinErr, "Gossip.Peers"); cause != "" {
		return StateAlone, silence + "; " + cause
	}
	return StateAlone, silence
}

// maxTriedShown is how many entries of the peer list describeTried names.
const maxTriedShown = 5

// describeTried names the entries of the peer list that have missing peers, or returns "".
func describeTried(missing []*Look) string {
	var entries []string
	for _, l := range missing {
		entries = append(entries, l.Peer)
	}
	entries = slices.Compact(entries)
	if len(entries) == 0 {
		return ""
	}
	if more := len(entries) - maxTriedShown; more > 0 {
		entries = append(entries[:maxTriedShown], "and "+strconv.Itoa(more)+" more")
	}
	return " (tried " + strings.Join(entries, ", ") + ")"
}

func (c *Cluster) memberStatus(m Member) MemberStatus {
	return MemberStatus{
		ID: m.ID, Name: m.Name, Addr: m.Addr.String(), State: "alive", Version: m.Meta.Version, Note: m.Meta.Note,
		Fingerprints: formatFingerprints(m.Meta.Fingerprints),
		Protocol:     [2]uint8{m.Meta.ProtocolMin, m.Meta.ProtocolMax},
		RTTMillis:    float64(c.RTT(m.ID).Microseconds()) / 1000,
	}
}

// bindHint returns advice for a port that is reserved or in use. Docker Swarm uses the default port
// too.
func bindHint(err error, port uint16) string {
	if hint := netutil.ReservedPortHint(err); hint != "" {
		return " (" + hint + ")"
	}
	if port == defaultPort && netutil.IsAddrInUse(err) {
		return " (Docker Swarm also uses port 7946: choose another port in Gossip.BindPort and Gossip.Peers)"
	}
	if netutil.IsAddrInUse(err) {
		return " (to see which program has the port in use, run: " + oscmd.FindPortOwner(strconv.Itoa(int(port))) + ")"
	}
	return ""
}
