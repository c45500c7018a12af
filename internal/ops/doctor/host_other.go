//go:build !linux

package doctor

// DiskChecks returns no checks on this platform.
func DiskChecks(string) []Check { return nil }

// OpenFileChecks returns no checks on this platform.
func OpenFileChecks() []Check { return nil }
