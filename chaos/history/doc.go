// Package history records what happened in a chaos run and checks the record against the promises
// in chaos/faults.md. The suites inject faults in different ways, but all of them are judged
// by this package.
//
//   - Timeline records which node could reach which at any time.
//   - Book records which node acquired, held and presented which token.
//   - Judge uses both to classify failed or slow requests and to find unnecessary acquisitions.
//   - Trail follows the tokens of one key and checks how rejected and deleted tokens are handled.
//
// A component is a set of nodes that can reach one another. Times are durations since the start of
// the run. The package's own tests use hand-made histories:
//
//	go test ./chaos/history
package history
