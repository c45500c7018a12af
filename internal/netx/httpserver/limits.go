package httpserver

import "time"

// Limits bounds the connections of one listener.
type Limits struct {
	Total               int // of all kinds; whoever comes then waits in the kernel's queue
	Unauthenticated     int // without credentials so far; the oldest makes room
	SlowUnauthenticated int // strangers that may stay for longer than patience
	Idle                int // of callers with credentials, kept between requests for longer than patience
}

// DataLimits are the limits of a data path.
//
// Orthanc opens a connection for each request: 50 HTTP threads and its jobs. Each
// is a stranger until its header has been read. That takes a millisecond, or a
// second where the machine is too busy to let Orthanc write it; so there is a place
// for all of them at once, several times over, and nobody's turn to go comes before
// 512 others have come. 512 half requests hold 8 to 20 MiB. A transfer needs a
// second descriptor for its remote, so a quarter of what the process may open
// leaves as many again for the rest of it; 4,096 transfers are more than a node can
// do.
func DataLimits() Limits {
	total := shareOfOpenFiles(4, 16, 4096)
	return Limits{Total: total, Unauthenticated: min(512, total/2), SlowUnauthenticated: min(32, total/4), Idle: min(64, total/2)}
}

// AdminLimits are the limits of the admin routes: probes, Prometheus and an
// operator or two. They are so few that the data path does not miss them.
func AdminLimits() Limits {
	total := shareOfOpenFiles(16, 8, 64)
	return Limits{Total: total, Unauthenticated: min(32, total/2), SlowUnauthenticated: min(16, total/4), Idle: min(16, total/2)}
}

// shareOfOpenFiles returns the part-th part of the descriptors that this process may open,
// within bounds.
func shareOfOpenFiles(divisor, minimum, maximum int) int {
	return min(max(maxOpenFiles()/divisor, minimum), maximum)
}

// How long connections may take that have no credentials, or do nothing.
const (
	// excessTimeout is how long a stranger is left alone when there are more than
	// Patient, and a kept connection of a caller with credentials when there are more
	// than Idle: to close one just as a request comes would fail an upload. On a
	// machine with four times the work that it can do, some callers took a second to
	// send their header.
	excessTimeout = 5 * time.Second
	// evictionGrace is how long we wait for a stranger in any case: a caller sends its
	// request right after it has connected. Newcomers wait meanwhile, so 512 places
	// take in 10,000 connections a second, and a caller behind a queue of the
	// kernel's that others have filled (4,096) waits for less than half a second.
	evictionGrace = 50 * time.Millisecond

	// drainSettleTime is how long a server that drains waits for the next request on a
	// connection that has just been opened, or has just had an answer: whoever sends one
	// after the other would lose one to a connection that closes under it.
	drainSettleTime = time.Second

	// headerTimeout is for one request's header, and for a TLS handshake. Two lost
	// packets in a row cost a caller 3 s, three cost 7 s.
	headerTimeout = 10 * time.Second
	// idleTimeout is for a kept connection. It is longer than what clients and
	// proxies keep theirs (libcurl 118 s, nginx 60 s, Go 90 s), so that the end
	// comes from the side that knows whether it is about to send.
	idleTimeout = 2 * time.Minute
	// lingerTimeout is for the rest of a body that nobody wants: a second for the
	// caller to see the answer and stop, and the half second for which net/http
	// waits before it closes.
	lingerTimeout = 1500 * time.Millisecond
	// requestTimeout and replyTimeout are for a whole request and its answer where
	// both are small; see Config.Small. An answer that waits for a token takes up
	// to 10 s.
	requestTimeout = 10 * time.Second
	replyTimeout   = time.Minute
)

// maxHeaderBytes and maxHeaderLines bound a request's header. Orthanc's has some 300 bytes
// in ten lines, a browser's with the cookies of all that listens on a host's
// ports up to 16 KiB (net/http takes 4 KiB more); Apache takes 100 fields.
const (
	maxHeaderBytes = 16 << 10
	maxHeaderLines = 128
)
