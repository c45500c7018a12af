//go:build unix && !linux

package safefile

func isOnReadOnlyMount(string) bool { return false }

func isEmptyDirVolume(string) bool { return false }

func aclHasGroupOrUntrustedUser(string, func(user int) bool) bool { return false }
