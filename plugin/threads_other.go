//go:build !linux

package main

// countAcceptedConnections returns 0: the plugin runs only on Linux.
func countAcceptedConnections(int) int { return 0 }
