// Package redis shares OAuth2 tokens between processes through Redis, so that
// only one of them requests each token from the identity provider. It supports
// a single server, Sentinel and Redis Cluster.
//
// Create a backend and hand it to package tokens:
//
//	shared, err := redis.New(redis.Config{
//		Options: redis.Options{Addrs: []string{"redis.example.org:6379"}},
//	})
//	if err != nil {
//		return err
//	}
//	manager, err := tokens.Open(tokens.Config{Backend: shared}, servers...)
//
// Redis may be down, hung, read-only or full. A node then requests tokens for
// itself, and writes them to Redis once it works again. If Redis forbids TIME in
// scripts, every read needs a write, and so fails while Redis is full or read-only.
//
// # Data in Redis
//
// Each cache key K has one value with its newest entry, and a lock that lets one
// node at a time request a token. Tokens are encrypted before they reach this
// package. The Redis keys of K share a hash slot, and nodes exchange only
// durations, so their clocks need not agree.
//
//	<Prefix>{K}            the newest entry; expires with the token
//	<Prefix>{K}:lock       held during a token request; 3 s, renewed every second
//	<Prefix>{K}:backoff    the provider's last refusal; expires with the backoff
//	<Prefix>{K}:floor      delete tombstone: the highest deleted generation; one day
//	<Prefix>{K}:pace:S[d]  replacement cooldown of archive S; d for ambiguous rejections
//	<Prefix>{K}:probe      written to test Redis after an outage; one second
//	<Prefix>filled         pub/sub channel: which key changed, and which node changed it
//
// Package [orthanc-oauth/backend] defines the terms, and docs/design/protocol.md
// specifies the formats.
//
// # Files
//
// The files form layers, and each layer calls only those below it:
//
//	redis.go            the Redis type and its single-step methods
//	fill.go, delete.go  the methods that take several steps
//	resync.go           read all keys regularly, in case a message was lost
//	subscribe.go        receive other nodes' changes, and detect the end of an outage
//	write.go            write this node's entries to Redis
//	read.go             merge the state in Redis into the local store
//	batch.go, lanes.go  run scripts, and send concurrent ones in one pipeline
//	commands.go         key names, and running one operation with a timeout
//	keepalive.go        keep connections to a distant server open
//	health.go           error classification and the circuit breaker
package redis
