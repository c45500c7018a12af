// Package memnet is an in-memory network for testing distributed code in testing/synctest bubbles.
// It has hosts with IP addresses, streams that buffer like TCP, packets that can be lost like UDP,
// and DNS names. Tests can inject faults: cuts in one or both directions, loss, delay, pauses and
// crashes.
//
// It blocks only on sync.Cond and on channels that it creates itself, so virtual time advances
// while its users wait. A Net may be used only in the bubble in which it was created.
package memnet
