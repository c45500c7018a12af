package terminal

import (
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"orthanc-oauth/internal/util/sanitize"
)

// An instance names commands in its advice, but only this program knows how the user has reached that instance.
// Everything that prints text therefore passes it through CompleteCommands.

// connection is the command line with which the user has reached some instances.
type connection struct {
	cmd       *cobra.Command
	addresses []string
	isSidecar bool
}

// connectedWriter is an output stream that knows the connection.
type connectedWriter struct {
	io.Writer
	*connection
}

// Connect makes the output of a running command complete the commands that it names.
func Connect(cmd *cobra.Command, args []string) {
	if !takesLogin(cmd) {
		return
	}
	if len(args) > 0 && takesServer(cmd) && !strings.Contains(args[0], "://") {
		args = args[1:]
	}
	c := &connection{cmd: cmd}
	for _, address := range args {
		if !strings.Contains(address, "://") {
			address = "http://" + address
		}
		c.addresses = append(c.addresses, strings.TrimRight(address, "/"))
	}
	c.isSidecar = c.value("sidecar")+c.value("orthanc")+c.value("orthanc-token-file") != "" ||
		c.value("user") != "" && c.value("token-file") != "" // Only a sidecar and its Orthanc take two logins.
	cmd.SetOut(connectedWriter{cmd.OutOrStdout(), c})
	cmd.SetErr(connectedWriter{cmd.ErrOrStderr(), c})
}

// NoteSidecar says that the instances of a command are sidecars, which an address does not show.
func NoteSidecar(out io.Writer) {
	if c := connectionOf(out); c != nil {
		c.isSidecar = true
	}
}

func connectionOf(out io.Writer) *connection {
	switch w := out.(type) {
	case connectedWriter:
		return w.connection
	case Screen:
		return connectionOf(w.Writer)
	case sanitize.Writer:
		return connectionOf(w.To)
	}
	return nil
}

func takesLogin(cmd *cobra.Command) bool {
	return cmd.Flag("password-file") != nil && strings.Contains(cmd.Use, "[URL")
}

func takesServer(cmd *cobra.Command) bool { return strings.Contains(cmd.Use, "SERVER") }

// value returns a flag of the command line, or "" if the user has not given it.
func (c *connection) value(name string) string {
	if flag := c.cmd.Flag(name); flag != nil && flag.Changed {
		return flag.Value.String()
	}
	return ""
}

var (
	programPattern = regexp.MustCompile(`\borthanc-oauth\b`)
	// argumentPattern matches the next word of a command, without the punctuation of a sentence around it.
	argumentPattern = regexp.MustCompile(`^ ((?:'[^']*'|"[^" ][^"]*"|\\'|[^\s'"()])*(?:'[^']*'|"[^" ][^"]*"|[^\s'"(),;.:]))`)
	// elsewherePattern matches the words after a command that is to be run on another machine, or in another form.
	elsewherePattern = regexp.MustCompile(`^ (?:there|without|on (?:it|each|that|[\w.-]*[\d-]|.*there))`)
)

// commandSeparator stands between the commands for several instances.
const commandSeparator = ", then "

// CompleteCommands makes each command of this program in a text work when it is pasted. It adds the address, the flags for a
// sidecar and the login with which the user has reached the given instances, or else all of them. Completing a text again
// changes nothing.
func CompleteCommands(out io.Writer, text string, instances ...string) string {
	c := connectionOf(out)
	if c == nil {
		return text
	}
	if len(instances) == 0 || len(c.addresses) == 0 {
		instances = c.addresses
	}
	var done strings.Builder
	for {
		at := programPattern.FindStringIndex(text)
		if at == nil {
			return done.String() + text
		}
		printed := parseCommand(c.cmd.Root(), text[at[1]:])
		end := at[1] + printed.length
		done.WriteString(text[:at[0]])
		done.WriteString(strings.Join(c.complete(printed, text[at[0]:end], text[end:], instances), commandSeparator))
		text = text[end:]
	}
}

// printedCommand is a command that a text names.
type printedCommand struct {
	cmd       *cobra.Command
	length    int // This is the length of its text after the program's name.
	flags     []string
	addresses []string
}

// parseCommand reads the subcommand, the server, the flags and the addresses at the beginning of a text.
func parseCommand(root *cobra.Command, text string) printedCommand {
	p := printedCommand{cmd: root}
	next := func() string {
		if match := argumentPattern.FindStringSubmatch(text[p.length:]); match != nil {
			return match[1]
		}
		return ""
	}
	take := func() { p.length += 1 + len(next()) }
	for {
		i := slices.IndexFunc(p.cmd.Commands(), func(sub *cobra.Command) bool { return sub.Name() == next() })
		if i < 0 {
			break
		}
		p.cmd = p.cmd.Commands()[i]
		take()
	}
	if word := next(); takesServer(p.cmd) && word != "" && !strings.HasPrefix(word, "-") && !strings.Contains(word, "://") {
		// An optional server is followed by no further word of the sentence, as in "resend before you restart".
		rest := text[p.length+1+len(word):]
		isInSentence := strings.HasPrefix(rest, " ") && !strings.HasPrefix(rest, " -") && !strings.HasPrefix(rest, " http")
		if !strings.Contains(p.cmd.Use, "[SERVER]") || !isInSentence {
			take()
		}
	}
	for word := next(); strings.HasPrefix(word, "--") || strings.Contains(word, "://"); word = next() {
		take()
		name, isFlag := strings.CutPrefix(word, "--")
		if !isFlag {
			p.addresses = append(p.addresses, strings.Trim(word, `'"`))
			continue
		}
		name, _, hasValue := strings.Cut(name, "=")
		p.flags = append(p.flags, name)
		if flag := p.cmd.Flag(name); flag != nil && flag.NoOptDefVal == "" && !hasValue && next() != "" {
			take()
		}
	}
	return p
}

// complete returns a command with all that it needs. A command that takes only one address is repeated for each.
func (c *connection) complete(p printedCommand, command, rest string, instances []string) []string {
	hasFlag := func(names ...string) bool {
		return slices.ContainsFunc(p.flags, func(name string) bool { return slices.Contains(names, name) })
	}
	isComplete := hasFlag("help", "pre", "user", "token-file", "ca-file", "orthanc", "orthanc-token-file") || len(p.addresses) > 0 || hasFlag("sidecar") && c.isSidecar
	if !takesLogin(p.cmd) || isComplete || elsewherePattern.MatchString(rest) {
		return []string{command}
	}
	// add appends the user's flag under a name, if the printed command has that flag.
	add := func(name, value string) {
		if value != "" && p.cmd.Flag(name) != nil {
			command += " --" + name + " " + ShellArg(value, name)
		}
	}
	copyFlags := func(fromPrefix, toPrefix string, names ...string) {
		for _, name := range names {
			add(toPrefix+name, c.value(fromPrefix+name))
		}
	}
	callsOrthanc := p.cmd.Flag("sidecar") == nil
	switch {
	case c.isSidecar && callsOrthanc:
		copyFlags("", "", "user", "password-file", "ca-file")
		copyFlags("orthanc-", "", "token-file", "token-header")
		instances = strings.Fields(c.value("orthanc"))
	case c.isSidecar:
		if len(c.addresses) == 0 {
			command += c.sidecarFlag(p.cmd)
		}
		copyFlags("", "", "token-file", "token-header", "ca-file")
		if p.cmd.Flag("orthanc") != nil {
			copyFlags("", "", "orthanc", "user", "password-file", "orthanc-token-file", "orthanc-token-header")
		}
	case hasFlag("sidecar"): // The user has reached Orthanc, and the command is for its sidecar.
		if p.cmd.Flag("orthanc") != nil {
			add("orthanc", strings.Join(instances[:min(1, len(instances))], ""))
			copyFlags("", "", "user", "password-file")
			copyFlags("", "orthanc-", "token-file", "token-header")
		}
		instances = nil
	default:
		copyFlags("", "", "user", "password-file", "token-file", "token-header", "ca-file")
	}
	return withAddresses(p.cmd, command, instances)
}

// sidecarFlag returns --sidecar as the user has given it, after a space.
func (c *connection) sidecarFlag(cmd *cobra.Command) string {
	if file := c.value("sidecar"); file != "" && file != cmd.Flag("sidecar").NoOptDefVal {
		return " --sidecar=" + ShellArg(file, "file")
	}
	return " --sidecar"
}

func withAddresses(cmd *cobra.Command, command string, addresses []string) (commands []string) {
	perCommand := 1
	if strings.Contains(cmd.Use, "[URL...]") {
		perCommand = max(1, len(addresses))
	}
	for some := range slices.Chunk(addresses, perCommand) {
		words := []string{command}
		for _, address := range some {
			words = append(words, ShellArg(address, "url"))
		}
		commands = append(commands, strings.Join(words, " "))
	}
	if len(commands) == 0 {
		return []string{command}
	}
	return commands
}
