// Package backend defines where OAuth2 tokens are cached, and how several
// processes share them so that only one of them contacts the identity provider.
//
// Most programs only create one [Backend]:
//
//   - [NewMemory] keeps tokens in one process.
//   - [orthanc-oauth/backend/gossip.NewMember] shares them peer to peer.
//   - [orthanc-oauth/backend/redis.New] shares them through Redis.
//
// Some also call its methods Get, Set, Exists, Delete and Clear, and then need
// [Entry], [ErrMiss], [ErrClosed] and [WithDeleteReport]. The rest is for package
// tokens and for the authors of backends.
//
// Hand the backend to package tokens:
//
//	cache := backend.NewMemory(nil)
//	manager, err := tokens.Open(tokens.Config{Backend: cache}, servers...)
//	if err != nil {
//		return err
//	}
//	defer manager.Close(ctx)
//	resp, err := manager.Client("archive").Get(url)
//
// A backend stores opaque, encrypted ("sealed") values with a remaining
// lifetime, and decides which process obtains the next one. It never sees a
// plaintext token or a client secret, and never talks to the identity provider.
//
// # Terms
//
// The processes that share a backend are the nodes of a fleet. An acquisition
// is one successful token request. An archive (a [Server] in this API) rejects
// a token: see [Rejection]. An identity provider refuses a token request: see
// [Refusal]. Six more terms appear in the API and in the protocol:
//
//   - A stamp is the version of an entry: a generation counter and the token's
//     ID. The entry with the newer [Stamp] wins on every node.
//   - A floor is a delete tombstone: a generation at or below which all entries
//     of a key count as deleted. It keeps a peer from bringing them back.
//   - A fill is the fetch callback that requests a token on a cache miss. See
//     [FillFunc].
//   - A flight is a singleflight call: concurrent callers for one key wait for
//     the same attempt. See [Flights].
//   - The order of a key is its preference list on a consistent-hash ring of
//     the nodes. With gossip, the first reachable node in the order is the key's
//     leader and runs the fill for all.
//   - A digest is an anti-entropy summary: a gossip message that lists a node's
//     stamps and floors, without tokens, so that peers can fetch what they lack.
//
// # Implementing a backend
//
// Build on [Store], [Flights] and the other declarations that are
// marked as existing for backend implementations. Every implementation must pass
// the test suite in package
// [orthanc-oauth/backend/backendtest].
package backend
