package cluster

import (
	"errors"
	"strings"
	"syscall"

	"orthanc-oauth/internal/netx/netutil"
)

// Status is what an operator wants to see. It holds no secret.
type Status struct {
	Cluster      string            `json:"cluster"`
	Self         MemberStatus      `json:"self"`
	Members      []MemberStatus    `json:"members"`
	Lost         []LostStatus      `json:"lost,omitempty"` // gone in the past day and not back at that address
	Joined       bool              `json:"joined"`
	JoinError    string            `json:"join_error,omitempty"`
	Unreachable  []string          `json:"unreachable,omitempty"` // members at an address where they are not, this node included, and what to set
	Fingerprints []string          `json:"fingerprints"`
	Secured      bool              `json:"secured"` // a secret key is configured
	Refused      map[string]uint64 `json:"refused"` // by kind, side and reason, since the start
}

// MemberStatus is one member alive.
type MemberStatus struct {
	ID           string   `json:"id"`
	Name         string   `json:"name"`
	Addr         string   `json:"addr"`
	State        string   `json:"state"`
	Version      string   `json:"version,omitempty"` // of its build
	Note         string   `json:"note,omitempty"`
	Fingerprints []string `json:"fingerprints"`
	Protocol     [2]uint8 `json:"protocol"`
	RTTMillis    float64  `json:"rtt_ms,omitempty"`
}

// LostStatus is an address where a member was last seen.
type LostStatus struct {
	Addr  string `json:"addr"`
	Since int    `json:"since_seconds"`
}

// Status returns the state of this moment.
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

// States of a cluster that does not share as it should.
const (
	StateAlone       = "alone"       // with no other instance
	StateUnbound     = "unbound"     // the port is not to be had
	StateUnreachable = "unreachable" // some tell an address where they are not
)

// Trouble says in a word and in a sentence why this node shares nothing, or not
// with everybody; the word is empty where all is well.
func (c *Cluster) Trouble() (state, reason string) {
	if err := c.lastBindError(); err != nil {
		return StateUnbound, err.Error() + dockerSwarmHint(err, c.bind.Port())
	}
	if list := c.reachabilityProblems(); len(list) > 0 {
		return StateUnreachable, strings.Join(list, "; ")
	}
	if len(c.Members()) > 1 && c.hasJoined() {
		return "", ""
	}
	c.joinMu.Lock()
	defer c.joinMu.Unlock()
	switch {
	case errors.Is(c.joinErr, errOwnPeers):
		return StateAlone, errOwnPeers.Error()
	case !c.HasPeers():
		return StateAlone, "Gossip.Peers is empty and no other instance has joined"
	case c.hasJoined():
		return StateAlone, "no other instance answers any more"
	case c.joinErr != nil && strings.Contains(c.joinErr.Error(), errWrongKey.Error()): // memberlist does not wrap
		return StateAlone, "no other instance has answered yet; one has another secret key or cluster name" + c.transport.keyring.Load().base64Hint
	}
	if cause, _ := netutil.Trouble(c.joinErr, "Gossip.Peers"); cause != "" {
		return StateAlone, "no other instance has answered yet; " + cause
	}
	return StateAlone, "no other instance has answered yet"
}

func (c *Cluster) memberStatus(m Member) MemberStatus {
	return MemberStatus{
		ID: m.ID, Name: m.Name, Addr: m.Addr.String(), State: "alive", Version: m.Meta.Version, Note: m.Meta.Note,
		Fingerprints: formatFingerprints(m.Meta.Fingerprints),
		Protocol:     [2]uint8{m.Meta.ProtocolMin, m.Meta.ProtocolMax},
		RTTMillis:    float64(c.RTT(m.ID).Microseconds()) / 1000,
	}
}

// dockerSwarmHint names who else uses the default port.
func dockerSwarmHint(err error, port uint16) string {
	if port == defaultPort && errors.Is(err, syscall.EADDRINUSE) {
		return " (Docker Swarm uses port 7946 as well: set Gossip.BindPort, and the port in Gossip.Peers)"
	}
	return ""
}
