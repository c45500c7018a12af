//go:build unix

package safefile

import (
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// accountDB holds the local users and groups. It is read directly from /etc, because the system's
// lookup functions may query a directory service over the network and block.
type accountDB struct {
	users  map[string]fileOwner // user id and primary group, by name
	groups map[int]groupEntry
}

type groupEntry struct {
	name    string
	members []string
}

func readAccounts() *accountDB {
	a := &accountDB{users: make(map[string]fileOwner), groups: make(map[int]groupEntry)}
	forEachAccountLine("/etc/passwd", func(name string, id int, rest []string) {
		if primaryGroup, err := strconv.Atoi(rest[0]); err == nil {
			a.users[name] = fileOwner{id, primaryGroup}
		}
	})
	forEachAccountLine("/etc/group", func(name string, id int, rest []string) {
		a.groups[id] = groupEntry{name, strings.FieldsFunc(rest[0], func(r rune) bool { return r == ',' })}
	})
	return a
}

// forEachAccountLine calls f for each line of the form name:password:id:... in a file.
func forEachAccountLine(file string, f func(name string, id int, rest []string)) {
	content, _ := os.ReadFile(file) // A container may lack the file. Then no group is known.
	for line := range strings.Lines(string(content)) {
		parts := strings.Split(strings.TrimRight(line, "\r\n"), ":")
		if len(parts) < 4 {
			continue
		}
		if id, err := strconv.Atoi(parts[2]); err == nil {
			f(parts[0], id, parts[3:])
		}
	}
}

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

// trustsUser reports whether a user may change the file anyway: its owner, root, or the user of
// this process.
func (o fileOwner) trustsUser(user int) bool {
	return user == o.user || user == 0 || user == os.Geteuid()
}

// isPrivateGroup reports whether a file's group is a per-user group: it is named after a trusted
// user and has only trusted members.
func (a *accountDB) isPrivateGroup(owner fileOwner) bool {
	isTrusted := func(name string) bool {
		user, known := a.users[name]
		return known && owner.trustsUser(user.user)
	}
	g, known := a.groups[owner.group]
	if !known || !isTrusted(g.name) || slices.ContainsFunc(g.members, func(name string) bool { return !isTrusted(name) }) {
		return false
	}
	for name, user := range a.users {
		if user.group == owner.group && !isTrusted(name) {
			return false
		}
	}
	return true
}
