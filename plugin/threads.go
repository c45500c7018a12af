package main

import (
	"encoding/json"
	"sync"
	"time"

	"orthanc-oauth/internal/datapath/proxy"
)

const (
	// defaultHTTPThreads and defaultHTTPPort are Orthanc's defaults.
	defaultHTTPThreads = 50
	defaultHTTPPort    = 8042

	// threadSampleInterval is how long a count of the busy threads is reused.
	threadSampleInterval = 50 * time.Millisecond
	// stalledAfter is how long a connection must be silent to count as a caller that is waiting.
	// It exceeds the second after which Orthanc closes an idle keep-alive connection by default.
	stalledAfter = 1200 * time.Millisecond
)

// connectionCount describes the connections to Orthanc's HTTP port.
type connectionCount struct {
	total   int
	stalled int // those of total that have been silent for stalledAfter
}

// waitLimits returns the limits that keep waiting transfers from taking all HTTP threads of an
// Orthanc with this configuration. A fifth of the threads may wait for busy archives, and another
// fifth is to stay free.
func waitLimits(orthancConfig []byte) proxy.WaitLimits {
	settings := struct {
		Threads int `json:"HttpThreadsCount"`
		Port    int `json:"HttpPort"`
	}{defaultHTTPThreads, defaultHTTPPort}
	_ = json.Unmarshal(orthancConfig, &settings) // Orthanc itself refuses to start with invalid values.
	fifth := max(settings.Threads/5, 1)
	monitor := &threadMonitor{
		threads: settings.Threads,
		minFree: fifth,
		count:   func() connectionCount { return countAcceptedConnections(settings.Port, stalledAfter) },
	}
	return proxy.WaitLimits{MaxWaiters: fifth, Overloaded: monitor.isOverloaded}
}

// threadMonitor detects that Orthanc is running out of HTTP threads. The proxy cannot tell from
// its own requests: a synchronous STOW call holds a thread while its job is still queued.
//
// Orthanc's web server dedicates a thread to each connection, so the monitor counts connections.
// Orthanc's metrics do not help: orthanc_rest_api_active_requests leaves out the routes of
// plugins, and orthanc_available_http_threads_count exists only since version 1.12.9.
type threadMonitor struct {
	threads int
	minFree int
	count   func() connectionCount

	mu         sync.Mutex
	sampledAt  time.Time
	overloaded bool
}

// isOverloaded reports whether few threads are free, and callers that are waiting hold more threads
// than that. If active clients use the threads instead, failing a transfer would free none.
// The method takes the samples itself, so the monitor costs nothing while no transfer waits.
func (m *threadMonitor) isOverloaded() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if now := time.Now(); now.Sub(m.sampledAt) >= threadSampleInterval {
		connections := m.count()
		free := max(m.threads-connections.total, 0)
		m.sampledAt, m.overloaded = now, free < m.minFree && connections.stalled > free
	}
	return m.overloaded
}
