// Package hostile attacks the gossip port of a real fleet of three orthanc-oauth serve processes on
// loopback, and checks that the fleet keeps serving (chaos/faults.md, 52-55). There are three attackers:
//
//   - An unauthenticated client at another loopback address floods the port, while the test
//     measures memory and the latency of uncached requests.
//   - A rogue member has the gossip secret but no client secret, and sends forged messages.
//   - An eavesdropper replays recorded traffic.
//
// Every load is bounded in count and in time. Run the suite with
//
//	make chaos SUITE=hostile
package hostile
