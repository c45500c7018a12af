//go:build unix

package safefile

import (
	"io/fs"
	"os"
	"slices"
	"syscall"
)

// owner is whom a file belongs to.
type owner struct{ user, group int }

// ownerOf reports false where a file's mode does not tell who can reach it.
func ownerOf(info fs.FileInfo) (by owner, known bool) {
	stat, known := info.Sys().(*syscall.Stat_t)
	if !known {
		return by, false
	}
	return owner{int(stat.Uid), int(stat.Gid)}, true
}

// isThisProcess reports whether this process need not be everybody to reach the file.
func (o owner) isThisProcess() bool {
	groups, _ := os.Getgroups()
	return o.user == os.Geteuid() || o.group == os.Getegid() || slices.Contains(groups, o.group)
}
