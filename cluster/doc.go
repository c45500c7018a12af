// Package cluster connects processes into a peer-to-peer cluster. It tracks which nodes are alive,
// ranks them for each key by consistent hashing, and carries authenticated HTTP requests between
// them. It knows nothing about tokens.
//
// Most programs need only [Config] and [ReadSecrets]. Some also use [Cluster.Members],
// [Cluster.Status] and [Cluster.Trouble] for monitoring, and [Cluster.SetSecrets] to rotate the
// secret. The rest is for the gossip backend, and for diagnostic tools, which begin with
// [Cluster.Examine].
//
// To share tokens, pass a [Config] to NewMember in package backend/gossip, which creates and runs
// the cluster:
//
//	secrets, err := cluster.ReadSecrets("/etc/orthanc/gossip.key")
//	if err != nil {
//		return err
//	}
//	member, err := gossip.NewMember(cluster.Config{
//		Peers:   []string{"pacs-1.example", "pacs-2.example"},
//		Secrets: secrets,
//	})
//	if err != nil {
//		return err
//	}
//	manager, err := tokens.Open(tokens.Config{Backend: member}, servers...)
//
// Afterwards member.Cluster is the [Cluster].
//
// # Lifecycle
//
// [New] validates the configuration and binds the port. [Cluster.Start] makes the node visible and
// keeps joining its peers. [Cluster.Close] leaves the cluster. The membership is published as an
// immutable snapshot, so Members and Order cost one atomic load.
//
// # Terms
//
//   - A node is a process that has a Cluster. An instance is one run of a node at one address,
//     identified by a random id. A restart or an address change creates a new instance.
//   - A [Member] is an instance that is believed to be alive. A peer is another member.
//   - A key is an opaque name that nodes are configured for. The gossip backend uses one for each
//     token. A node proves that it has a key's credential by announcing a short MAC.
//   - The order of a key is its preference list: the members that have the key, as they follow it
//     on a consistent hash ring. The first member leads the key.
//   - The key ring is the list of shared gossip secrets, [Config.Secrets].
//
// # Transport and security
//
// Membership uses hashicorp/memberlist over this package's own transport, on one port number. The
// TCP port speaks TLS 1.3 with mutual authentication and serves both memberlist's streams and
// HTTP/1.1 requests, selected by ALPN. The UDP port carries packets encrypted with AES-256-GCM.
//
// All encryption keys and certificates are derived from the gossip secret and the cluster name. Any
// process that has the secret can join, even with a wrong clock, and a process without it learns
// nothing. If a [PKI] is configured, a node also needs a certificate from the operator's CA.
//
// Everything that an unauthenticated client can cause is bounded: connections, handshakes, message
// sizes, memory and log lines.
package cluster
