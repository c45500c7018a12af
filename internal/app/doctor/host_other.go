//go:build !linux

package doctor

// Disk looks at nothing here.
func Disk(string) []Check { return nil }

// Files looks at nothing here.
func Files() []Check { return nil }
