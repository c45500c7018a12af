//go:build !unix

package safefile

import "io/fs"

type fileOwner struct{ user, groupEntry int }

// ownerOf reports false: a file's mode does not tell here who can reach it.
func ownerOf(fs.FileInfo) (by fileOwner, known bool) { return by, false }

func (fileOwner) includesThisProcess() bool { return true }
