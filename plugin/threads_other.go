//go:build !linux

package main

import "time"

// countAcceptedConnections counts nothing: the plugin runs only on Linux.
func countAcceptedConnections(int, time.Duration) connectionCount { return connectionCount{} }
