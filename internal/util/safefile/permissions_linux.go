package safefile

import (
	"encoding/binary"
	"syscall"
)

// isOnReadOnlyMount reports whether a path is on a read-only mount, on which its mode cannot grant write
// access.
func isOnReadOnlyMount(path string) bool {
	const readOnly = 1 // ST_RDONLY of statfs(2)
	var fs syscall.Statfs_t
	return syscall.Statfs(path, &fs) == nil && fs.Flags&readOnly != 0
}

// aclHasGroupOrUntrustedUser reports whether a path has an access control list (acl(5)) that names a group or
// an untrusted user. The group bits of the mode are then the upper limit for all of those entries.
func aclHasGroupOrUntrustedUser(path string, isTrusted func(user int) bool) bool {
	const (
		head, entry = 4, 8 // sizes of the version header, and of an entry: tag, permissions, id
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
