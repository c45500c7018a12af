//go:build unix

package safefile

import (
	"io/fs"
	"os"
	"slices"
	"syscall"
)

// fileOwner is whom a file belongs to.
type fileOwner struct{ user, group int }

// ownerOf reports false where a file's mode does not tell who can reach it.
func ownerOf(info fs.FileInfo) (owner fileOwner, known bool) {
	stat, known := info.Sys().(*syscall.Stat_t)
	if !known {
		return owner, false
	}
	return fileOwner{int(stat.Uid), int(stat.Gid)}, true
}

// includesThisProcess reports whether this process need not be everybody to reach the file.
func (o fileOwner) includesThisProcess() bool {
	groups, _ := os.Getgroups()
	return o.user == os.Geteuid() || o.group == os.Getegid() || slices.Contains(groups, o.group)
}
