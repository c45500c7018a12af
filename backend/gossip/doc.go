// Package gossip shares OAuth2 tokens between processes peer to peer, without a
// server. The processes find each other over the network, and only one of them
// requests each token from the identity provider.
//
// Create a [Member] and hand it to package tokens:
//
//	secrets, err := cluster.ReadSecrets("gossip.key")
//	if err != nil {
//		return err
//	}
//	member, err := gossip.NewMember(cluster.Config{
//		Peers:   []string{"pacs-1", "pacs-2"},
//		Secrets: secrets,
//	})
//	if err != nil {
//		return err
//	}
//	manager, err := tokens.Open(tokens.Config{Backend: member}, servers...)
//
// A member that no manager uses can share plain values instead: pass their keys to
// [Member.Serve] with nil credentials, and then call Get, Set, Exists, Delete and Clear.
//
// # How it works
//
// Consistent hashing gives each key a preference list of nodes, called its
// order. A node that needs a token asks the first reachable node of the order
// to lead. The leader first queries ("peeks at") all other nodes, in case one
// of them holds a token or is already requesting one. Otherwise it requests a
// token from the provider and offers it to every node.
//
// Gossip carries only digests, which are anti-entropy summaries of each node's
// state. Tokens travel only in authenticated requests between two nodes.
// [backend.Store] decides which of two entries wins.
//
// Package [orthanc-oauth/backend] defines the terms, and docs/design/protocol.md
// specifies the protocol.
//
// # Files
//
//	cache.go           Get, Set and Exists
//	delete.go          Delete and Clear
//	find_leader.go     the requesting side: find a node to lead
//	lead.go            the leading side: yield to competing leaders, then acquire
//	replication.go     peek at peers, and push entries to them
//	client.go          send one request to a peer and merge the response
//	handler.go         serve the requests of peers
//	digest_send.go     broadcast this node's state
//	digest_receive.go  pull the state that other nodes broadcast
package gossip
