//go:build chaos

package containers

import (
	"fmt"
	"io"
	"strings"
	"time"

	"orthanc-oauth/chaos/history"
)

// fleetDescriptions say, by backend, what is under test.
var fleetDescriptions = map[string]string{
	"gossip": "Three Orthancs share tokens by gossip (one of them, the leader, requests each token for all)",
	"redis":  "Three Orthancs share tokens through Redis",
	"memory": "Three Orthancs each keep their own token in memory",
}

// printEvent prints one line of the run's timeline.
func printEvent(screen io.Writer, at time.Duration, format string, args ...any) {
	fmt.Fprintf(screen, "%7s  %s\n", formatClock(at), fmt.Sprintf(format, args...))
}

// nodeName returns the name of a node in all output. It is also the node's hostname.
func nodeName(number int) string {
	if number < 0 {
		return "an unknown Orthanc"
	}
	return fmt.Sprintf("orthanc-%d", number+1)
}

// formatClock formats a time of the run as minutes and seconds.
func formatClock(at time.Duration) string {
	return fmt.Sprintf("%d:%02d", int(at.Minutes()), int(at.Seconds())%60)
}

// formatExactClock is like formatClock, with milliseconds.
func formatExactClock(at time.Duration) string {
	return fmt.Sprintf("%s.%03d", formatClock(at), at.Milliseconds()%1000)
}

// formatSeconds formats a duration in whole seconds, or in tenths if it is shorter than one.
func formatSeconds(d time.Duration) string {
	if d < time.Second {
		return fmt.Sprintf("%.1f s", d.Seconds())
	}
	return fmt.Sprintf("%.0f s", d.Seconds())
}

// countOf returns a number with its noun, such as "1 fault" or "2 faults".
func countOf(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

// describeRequest describes a request that failed or was slow, with the tokens and faults of that time.
func describeRequest(j *history.Judge, o judgedOp) string {
	kind := map[string]string{stow: "An upload", qido: "A query", retrieve: "A retrieval", tokenOnly: "A call for a token"}[o.kind]
	if o.server == control {
		kind += " without OAuth"
	}
	result := "was slow"
	if o.Failed != "" {
		result = "failed: " + strings.Join(strings.Fields(o.Failed), " ")
	}
	lines := []string{fmt.Sprintf("%s on %s, from %s to %s, %s", kind, nodeName(o.Node), formatExactClock(o.Begun), formatExactClock(o.Over), result)}
	if o.Node >= 0 {
		for holder, g := range j.ReachableTokens(o.Op) {
			lines = append(lines, fmt.Sprintf("%s had the valid token that %s got at %s", nodeName(holder), nodeName(g.Node), formatExactClock(g.Served)))
		}
	}
	return strings.Join(append(lines, describeFaultsDuring(j.Faults, o.Begun, o.Over)...), "\n    ")
}

// describeExtra describes an unnecessary token, with the fault that the judge attributes it to.
func describeExtra(e history.Extra) string {
	text := fmt.Sprintf("%s requested a token at %s, although it could have used the one that %s requested at %s.",
		nodeName(e.Grant.Node), formatExactClock(e.Grant.Arrived), nodeName(e.Before.Node), formatExactClock(e.Before.Arrived))
	if e.Fault == nil {
		return text + " No fault was active."
	}
	return text + "\n    " + describeFault(e.Fault)
}

// describeFaultsDuring describes each fault that overlaps a span of time.
func describeFaultsDuring(faults []*history.Fault, from, to time.Duration) (lines []string) {
	for _, f := range faults {
		if f.Begun <= to && from <= f.End {
			lines = append(lines, describeFault(f))
		}
	}
	return lines
}

func describeFault(f *history.Fault) string {
	return fmt.Sprintf("fault from %s to %s: %s", formatExactClock(f.Begun), formatExactClock(f.End), f.What)
}
