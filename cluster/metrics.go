package cluster

import (
	"github.com/prometheus/client_golang/prometheus"

	"orthanc-oauth/internal/cachemetrics"
)

// These label values give our side of a refused connection, and the reason.
const (
	sideServer = "server"
	sideClient = "client"
	sideStream = "stream"

	refusedKey         = "key"
	refusedCertificate = "certificate" // only with an operator's PKI
	refusedAddress     = "address"
	refusedInstance    = "instance"
	refusedLimit       = "limit"
	refusedTimeout     = "timeout"
	refusedProtocol    = "protocol"
)

// These label values give the reason why a packet was dropped.
const (
	dropDecrypt = "seal"
	dropMessage = "message"
	dropAddress = "address"
)

// clusterMetrics holds the cluster's Prometheus metrics, and the totals that Status shows.
type clusterMetrics struct {
	members        prometheus.GaugeFunc
	unreachable    prometheus.GaugeFunc
	refusedConns   *prometheus.CounterVec
	refusedMembers *prometheus.CounterVec
	dropped        *prometheus.CounterVec
	joins          *prometheus.CounterVec
	rotations      prometheus.Counter
	totals         *eventCounts
	unregister     func() // set by register
}

func newMetrics(members, unreachable func() float64) *clusterMetrics {
	const ns, sub = "orthanc_oauth", "cluster"
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: ns, Subsystem: sub, Name: name, Help: help}, labels)
	}
	return &clusterMetrics{
		members: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Namespace: ns, Subsystem: sub, Name: "members", Help: "Live instances in the fleet, including this instance.",
		}, members),
		unreachable: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Namespace: ns, Subsystem: sub, Name: "unreachable", Help: "Peers that this instance cannot connect to, or that cannot connect to this instance, at the advertised address.",
		}, unreachable),
		refusedConns:   counter("refused_connections_total", "Gossip connections that failed authentication or were refused, by side and reason. The reason key means that a peer has a different gossip secret.", "side", "reason"),
		refusedMembers: counter("refused_members_total", "Times that an announced peer was not admitted to the fleet, by reason.", "reason"),
		dropped:        counter("dropped_packets_total", "Gossip packets (UDP) that this instance ignored because they could not be decrypted, were invalid, or came from an address that is not allowed, by reason.", "reason"),
		joins:          counter("joins_total", "Attempts to join the fleet through an address that was not yet a known peer, by result.", "result"),
		rotations: prometheus.NewCounter(prometheus.CounterOpts{
			Namespace: ns, Subsystem: sub, Name: "key_rotations_total", Help: "Times this instance loaded a changed set of gossip secrets.",
		}),
		totals: newEventCounts(),
	}
}

// register registers either all collectors with r or none of them.
func (m *clusterMetrics) register(r prometheus.Registerer) (err error) {
	m.unregister, err = cachemetrics.Register(r, m.members, m.unreachable, m.refusedConns, m.refusedMembers, m.dropped, m.joins, m.rotations)
	return err
}

func (m *clusterMetrics) countRefusedConn(side, reason string) {
	m.refusedConns.WithLabelValues(side, reason).Inc()
	m.totals.add("refused " + side + " " + reason)
}

func (m *clusterMetrics) countRefusedMember(reason string) {
	m.refusedMembers.WithLabelValues(reason).Inc()
	m.totals.add("refused member " + reason)
}

func (m *clusterMetrics) countDroppedPacket(reason string) {
	m.dropped.WithLabelValues(reason).Inc()
	m.totals.add("dropped " + reason)
}
