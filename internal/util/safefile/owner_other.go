//go:build !unix

package safefile

import "io/fs"

type owner struct{ user, group int }

// ownerOf reports false: a file's mode does not tell here who can reach it.
func ownerOf(fs.FileInfo) (by owner, known bool) { return by, false }

func (owner) isThisProcess() bool { return true }
