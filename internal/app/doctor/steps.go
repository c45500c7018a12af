package doctor

import (
	"slices"
	"strings"
)

// Steps is advice with the commands that carry it out. They are kept apart, because only the reader knows the
// address at which it has reached the instance.
type Steps struct {
	Advice      string   `json:"do,omitempty"`
	Commands    []string `json:"commands,omitempty"`
	ListCommand string   `json:"list_command,omitempty"` // the command that names the affected studies
	NoAction    bool     `json:"no_action,omitempty"`    // Advice only says that nothing has to be done
}

// String returns the advice and its commands in one line.
func (s Steps) String() string {
	line := s.Advice
	switch commands := strings.Join(s.Commands, ", then "); {
	case commands == "":
	case line == "":
		line = "run " + commands
	default:
		line += ": " + commands
	}
	if s.ListCommand != "" {
		line += "; to list the studies, run " + s.ListCommand
	}
	return strings.TrimPrefix(line, "; ")
}

// WithSteps returns the finding with the given advice.
func (f Finding) WithSteps(s Steps) Finding {
	f.Fix = s.String()
	f.Commands = slices.DeleteFunc(append(slices.Clone(s.Commands), s.ListCommand), func(command string) bool { return command == "" })
	if len(f.Commands) > 0 || s.NoAction {
		f.Steps = &s
	}
	return f
}
