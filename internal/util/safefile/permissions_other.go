//go:build !linux

package safefile

func isReadOnly(string) bool { return false }

func aclNamesOthers(string, func(user int) bool) bool { return false }
