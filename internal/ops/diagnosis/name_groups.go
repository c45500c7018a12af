package diagnosis

import "slices"

// NameGroup is a list of names to which the same text applies.
type NameGroup struct {
	Text  string
	Names []string
}

// AddToGroup adds a name to the group with this text, or appends a new group.
func AddToGroup(groups []NameGroup, name, text string) []NameGroup {
	i := slices.IndexFunc(groups, func(g NameGroup) bool { return g.Text == text })
	if i < 0 {
		return append(groups, NameGroup{text, []string{name}})
	}
	groups[i].Names = append(groups[i].Names, name)
	return groups
}

// GroupBySharing groups servers by their description of token sharing.
func GroupBySharing(servers []ServerStatus) (groups []NameGroup) {
	for _, s := range servers {
		groups = AddToGroup(groups, s.Name, s.Sharing)
	}
	return groups
}

func namesOf(servers []ServerStatus) (names []string) {
	for _, s := range servers {
		names = append(names, s.Name)
	}
	return names
}
