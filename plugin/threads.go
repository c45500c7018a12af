package main

import (
	"encoding/json"
	"sync"
	"time"

	"orthanc-oauth/internal/proxy"
)

const (
	// defaultHTTPThreads and defaultHTTPPort are Orthanc's defaults.
	defaultHTTPThreads = 50
	defaultHTTPPort    = 8042

	// threadSampleInterval is how long a count of the busy threads is reused.
	threadSampleInterval = 50 * time.Millisecond
	// threadShortageTime is how long a shortage must last before transfers stop waiting. A burst
	// of short requests is over sooner, and must not cost a study.
	threadShortageTime = 300 * time.Millisecond
	// threadSampleGap is the longest time between two samples of the same shortage.
	threadSampleGap = 2 * time.Second
)

// waitLimits returns the limits that keep waiting transfers from taking all HTTP threads of an
// Orthanc with this configuration. A fifth of the threads may wait for busy archives, and all
// waiting ends when less than a fifth is free.
func waitLimits(orthancConfig []byte) proxy.WaitLimits {
	settings := struct {
		Threads int `json:"HttpThreadsCount"`
		Port    int `json:"HttpPort"`
	}{defaultHTTPThreads, defaultHTTPPort}
	_ = json.Unmarshal(orthancConfig, &settings) // Orthanc itself refuses to start with invalid values.
	fifth := max(settings.Threads/5, 1)
	monitor := &threadMonitor{
		maxBusy:   settings.Threads - fifth,
		countBusy: func() int { return countAcceptedConnections(settings.Port) },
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
	maxBusy   int
	countBusy func() int

	mu         sync.Mutex
	sampledAt  time.Time
	shortSince time.Time // zero if the last sample found enough free threads
}

// isOverloaded reports whether more than maxBusy threads have been busy for threadShortageTime.
// It takes the samples itself, so the monitor costs nothing while no transfer waits.
func (m *threadMonitor) isOverloaded() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	if gap := now.Sub(m.sampledAt); gap >= threadSampleInterval {
		switch m.sampledAt = now; {
		case m.countBusy() <= m.maxBusy:
			m.shortSince = time.Time{}
		case m.shortSince.IsZero(), gap > threadSampleGap:
			m.shortSince = now
		}
	}
	return !m.shortSince.IsZero() && now.Sub(m.shortSince) >= threadShortageTime
}
