//go:build !linux

package doctor

// DiskChecks looks at nothing here.
func DiskChecks(string) []Check { return nil }

// OpenFileChecks looks at nothing here.
func OpenFileChecks() []Check { return nil }
