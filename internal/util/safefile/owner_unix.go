//go:build unix

package safefile

import (
	"io/fs"
	"os"
	"slices"
	"syscall"
)

// fileOwner is the user and the group that own a file.
type fileOwner struct{ user, group int }

// ownerOf returns the owner of a file. It returns false if info has no Unix owner.
func ownerOf(info fs.FileInfo) (owner fileOwner, known bool) {
	stat, known := info.Sys().(*syscall.Stat_t)
	if !known {
		return owner, false
	}
	return fileOwner{int(stat.Uid), int(stat.Gid)}, true
}

// includesThisProcess reports whether this process is the file's owner or a member of its group, so
// that it does not depend on the permissions for other users.
func (o fileOwner) includesThisProcess() bool {
	groups, _ := os.Getgroups()
	return o.user == os.Geteuid() || o.group == os.Getegid() || slices.Contains(groups, o.group)
}
