package safefile

import (
	"os"
	"strconv"
	"strings"
)

// accountDB are the users and groups of this machine. They are read here, since the
// system's own way may ask a directory over the network, and wait for it.
type accountDB struct {
	users  map[string]fileOwner // with their first group, by name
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

// forEachAccountLine calls use for the lines name:password:id:... of a file.
func forEachAccountLine(file string, f func(name string, id int, rest []string)) {
	content, _ := os.ReadFile(file) // a container may have none, and then no group is known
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

// trustsUser reports whether a user may change a file anyway: its owner, root, and whom this
// process runs as.
func (o fileOwner) trustsUser(user int) bool {
	return user == o.user || user == 0 || user == os.Geteuid()
}

// isPrivateGroup reports whether a file's group is that of a single user, of the same name, who
// may change the file anyway.
func (a *accountDB) isPrivateGroup(owner fileOwner) bool {
	isTrusted := func(name string) bool {
		user, known := a.users[name]
		return known && owner.trustsUser(user.user)
	}
	g, known := a.groups[owner.group]
	if !known || !isTrusted(g.name) {
		return false
	}
	for _, name := range g.members {
		if !isTrusted(name) {
			return false
		}
	}
	for name, user := range a.users {
		if user.group == owner.group && !isTrusted(name) {
			return false
		}
	}
	return true
}
