package hint

import (
	"slices"
	"strings"
)

// Remedy says what to do. Every report that has advice embeds it.
type Remedy struct {
	Advice string `json:"do,omitempty"`
	// Mentions has the commands in Advice that are for the instance which gives it. A command for another
	// machine is only text.
	Mentions []Command `json:"mentions,omitempty"`
}

// Do returns advice in which each "{command}" stands for the next of the commands.
func Do(advice string, commands ...Command) Remedy {
	for _, c := range commands {
		advice = strings.Replace(advice, "{command}", c.String(), 1)
	}
	return Remedy{Advice: advice, Mentions: commands}
}

// Warning says what is wrong, and what to do.
type Warning struct {
	Text string `json:"text"`
	Remedy
}

// Steps is advice with the commands that carry it out, which a terminal shows on lines of their own.
type Steps struct {
	Remedy
	Commands    []Command `json:"commands,omitempty"`
	ListCommand Command   `json:"list_command,omitempty"` // the command that names the affected studies
	NoAction    bool      `json:"no_action,omitempty"`    // Advice only says that nothing has to be done
}

// InOneLine returns advice that ends with the commands.
func (s Steps) InOneLine() Remedy {
	line := Remedy{Advice: s.Advice, Mentions: slices.Concat(s.Mentions, s.Commands)}
	switch commands := Join(s.Commands, ", then "); {
	case commands == "":
	case s.Advice == "":
		line.Advice = "run " + commands
	default:
		line.Advice += ": " + commands
	}
	if s.ListCommand != nil {
		line.Advice = join(line.Advice, "to list the studies, run "+s.ListCommand.String())
		line.Mentions = append(line.Mentions, s.ListCommand)
	}
	return line
}

// Join returns the command lines with a separator between them.
func Join(commands []Command, separator string) string {
	lines := make([]string, len(commands))
	for i, c := range commands {
		lines[i] = c.String()
	}
	return strings.Join(lines, separator)
}
