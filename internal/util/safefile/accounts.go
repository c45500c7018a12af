package safefile

import (
	"os"
	"strconv"
	"strings"
)

// accounts are the users and groups of this machine. They are read here, since the
// system's own way may ask a directory over the network, and wait for it.
type accounts struct {
	users  map[string]owner // with their first group, by name
	groups map[int]group
}

type group struct {
	name    string
	members []string
}

func readAccounts() *accounts {
	a := &accounts{users: make(map[string]owner), groups: make(map[int]group)}
	each("/etc/passwd", func(name string, id int, rest []string) {
		if first, err := strconv.Atoi(rest[0]); err == nil {
			a.users[name] = owner{id, first}
		}
	})
	each("/etc/group", func(name string, id int, rest []string) {
		a.groups[id] = group{name, strings.FieldsFunc(rest[0], func(r rune) bool { return r == ',' })}
	})
	return a
}

// each calls use for the lines name:password:id:... of a file.
func each(file string, use func(name string, id int, rest []string)) {
	content, _ := os.ReadFile(file) // a container may have none, and then no group is known
	for line := range strings.Lines(string(content)) {
		parts := strings.Split(strings.TrimRight(line, "\r\n"), ":")
		if len(parts) < 4 {
			continue
		}
		if id, err := strconv.Atoi(parts[2]); err == nil {
			use(parts[0], id, parts[3:])
		}
	}
}

// orRoot reports whether a user may change a file anyway: its owner, root, and whom this
// process runs as.
func (o owner) orRoot(user int) bool { return user == o.user || user == 0 || user == os.Geteuid() }

// isPrivate reports whether a file's group is that of a single user, of the same name, who
// may change the file anyway.
func (a *accounts) isPrivate(by owner) bool {
	may := func(name string) bool {
		user, known := a.users[name]
		return known && by.orRoot(user.user)
	}
	g, known := a.groups[by.group]
	if !known || !may(g.name) {
		return false
	}
	for _, name := range g.members {
		if !may(name) {
			return false
		}
	}
	for name, user := range a.users {
		if user.group == by.group && !may(name) {
			return false
		}
	}
	return true
}
