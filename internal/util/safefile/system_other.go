//go:build !linux

package safefile

func isReadOnly(string) bool { return false }

func listsOthers(string, func(user int) bool) bool { return false }
