//go:build !linux

package main

// isPortHeldByInstance reports false, because only Linux shows the owner of a port in /proc.
func isPortHeldByInstance(int) bool { return false }
