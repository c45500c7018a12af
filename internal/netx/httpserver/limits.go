package httpserver

import "time"

// Limits limits the connections of one listener.
type Limits struct {
	Total               int // all connections; further clients wait in the kernel's accept queue
	Unauthenticated     int // connections without valid credentials so far; the oldest is evicted
	SlowUnauthenticated int // unauthenticated connections that may stay longer than excessTimeout
	Idle                int // authenticated connections that may stay idle longer than excessTimeout
}

// DataLimits returns the limits for a data path.
//
// Orthanc opens a new connection for each request, from its 50 HTTP threads and its jobs. Each
// connection is unauthenticated until its header has been read. That takes a millisecond, or a
// second if the machine is too busy to let Orthanc write the header. 512 slots hold all of these
// connections several times over, and none is evicted before 512 others have arrived. 512
// incomplete requests use 8 to 20 MiB.
//
// A transfer needs a second file descriptor for the archive. Limiting the total to a quarter of the
// process's descriptors therefore leaves half of them for the rest of the process. 4,096 transfers
// are more than an instance can handle.
func DataLimits() Limits {
	total := shareOfOpenFiles(4, 16, 4096)
	return Limits{Total: total, Unauthenticated: min(512, total/2), SlowUnauthenticated: min(32, total/4), Idle: min(64, total/2)}
}

// AdminLimits returns the limits for the admin routes, which serve health probes, Prometheus and an
// operator or two. They are low enough not to starve the data path of file descriptors.
func AdminLimits() Limits {
	total := shareOfOpenFiles(16, 8, 64)
	return Limits{Total: total, Unauthenticated: min(32, total/2), SlowUnauthenticated: min(16, total/4), Idle: min(16, total/2)}
}

// shareOfOpenFiles returns maxOpenFiles divided by divisor, clamped to the given range.
func shareOfOpenFiles(divisor, minimum, maximum int) int {
	return min(max(maxOpenFiles()/divisor, minimum), maximum)
}

// The timeouts for connections that are unauthenticated or inactive.
const (
	// excessTimeout is how long an unauthenticated connection beyond Limits.SlowUnauthenticated, or
	// an idle connection beyond Limits.Idle, may stay open. It is generous, because closing a
	// connection just as its request arrives would fail an upload. On a machine with four times the
	// load that it can handle, some clients took a second to send their header.
	excessTimeout = 5 * time.Second
	// evictionGrace is how long the server waits for an unauthenticated connection's request before
	// that connection may be evicted. A legitimate client sends its request right after connecting.
	// If all slots are taken, new connections wait for this time. 512 slots thus admit 10,000
	// connections a second, so even a client at the end of a full kernel queue (4,096) waits less
	// than half a second.
	evictionGrace = 50 * time.Millisecond

	// drainSettleTime is how long a draining server waits for a request on a connection that has
	// just been opened or has just received a response. Without it, a client that sends requests
	// back to back would lose one when the connection closes.
	drainSettleTime = time.Second

	// headerTimeout limits the time for one request header, and for a TLS handshake. Two lost
	// packets in a row cost a client 3 s, and three cost 7 s.
	headerTimeout = 10 * time.Second
	// firstByteTimeout limits how long a new connection to a data path may stay silent. Orthanc connects,
	// reads the first file of an upload, and only then sends the header. The proxy waits as long for each
	// later file. Limits.SlowUnauthenticated bounds the number of such connections.
	firstByteTimeout = 5 * time.Minute
	// idleTimeout limits how long a keep-alive connection may be idle. It exceeds the timeouts of
	// clients and proxies (libcurl 118 s, nginx 60 s, Go 90 s), so that they close the connection
	// first. If the server closed it, it could do so just as the client sends a request.
	idleTimeout = 2 * time.Minute
	// lingerTimeout limits the time for the rest of a body that the handler did not read. It allows
	// one second for the client to see the response and stop sending, plus the half second that
	// net/http waits before it closes a connection.
	lingerTimeout = 1500 * time.Millisecond
	// requestTimeout and replyTimeout limit a whole request and its response if Config.Small is
	// set. A response that has to wait for a token takes up to 10 s.
	requestTimeout = 10 * time.Second
	replyTimeout   = time.Minute
)

// maxHeaderBytes and maxHeaderLines limit a request header. Orthanc's header has about 300 bytes in
// ten lines. A browser's header can reach 16 KiB, because it includes the cookies of every service
// on the host. For comparison, Apache allows 100 fields. The number of lines needs its own limit,
// because net/http needs ten times as much memory for a header that consists of short lines.
const (
	maxHeaderBytes = 24 << 10
	maxHeaderLines = 128
	// headerSlop is what net/http adds to http.Server.MaxHeaderBytes.
	headerSlop = 4 << 10
)
