package safefile

import (
	"encoding/binary"
	"syscall"
)

// isReadOnly reports whether nobody here can write at a path, whatever its mode is.
func isReadOnly(path string) bool {
	const readOnly = 1 // ST_RDONLY of statfs(2)
	var fs syscall.Statfs_t
	return syscall.Statfs(path, &fs) == nil && fs.Flags&readOnly != 0
}

// aclNamesOthers reports whether a path has an access list (acl(5)) that names a group, or a
// user who may not reach it anyway. The group's bits of the mode are then the most that any
// of them has.
func aclNamesOthers(path string, isTrusted func(user int) bool) bool {
	const (
		head, entry = 4, 8 // sizes: a version; then tag, rights and id
		user, group = 2, 8 // tags
	)
	list := make([]byte, 4096)
	size, err := syscall.Getxattr(path, "system.posix_acl_access", list)
	for at := head; err == nil && at+entry <= size; at += entry {
		tag, id := binary.LittleEndian.Uint16(list[at:]), binary.LittleEndian.Uint32(list[at+4:])
		if tag == group || tag == user && !isTrusted(int(id)) {
			return true
		}
	}
	return false
}
