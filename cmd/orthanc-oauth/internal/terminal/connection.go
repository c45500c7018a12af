package terminal

import (
	"context"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/sanitize"
)

// An instance names commands in its advice, but only this program knows how the user has reached that instance.
// This file prints those commands so that they work when they are pasted.

// connection is the command line with which the user has reached some instances.
type connection struct {
	cmd       *cobra.Command
	addresses []string
	isSidecar bool

	mu sync.Mutex // Requests run side by side, and cobra changes a command when it looks up a flag.
}

// connectedWriter is an output stream that knows the connection.
type connectedWriter struct {
	io.Writer
	*connection
}

// resultsKey is the key of the context value that AdviseIn reads.
type resultsKey struct{}

// Connect lets the streams and the context of a running command print commands with its address and login.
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
	if c.value("json") != "true" { // JSON has the commands as an instance gives them.
		cmd.SetContext(context.WithValue(cmd.Context(), resultsKey{}, cmd.OutOrStdout()))
	}
}

// NoteSidecar says that the instances of a command are sidecars, which an address does not show.
func NoteSidecar(out io.Writer) {
	if c := connectionOf(out); c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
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

// Advise returns advice whose commands work when they are pasted. They are for the given instances, or else for all.
func Advise(out io.Writer, r hint.Remedy, instances ...string) string {
	longestFirst := slices.SortedFunc(slices.Values(r.Mentions), func(a, b hint.Command) int { return len(b.String()) - len(a.String()) })
	var pairs []string
	for _, command := range longestFirst { // One command can be the beginning of another.
		pairs = append(pairs, command.String(), strings.Join(CommandLines(out, command, instances...), ", then "))
	}
	return strings.NewReplacer(pairs...).Replace(r.Advice)
}

// AdviseIn is like Advise, for text that becomes part of a result or an error.
func AdviseIn(ctx context.Context, r hint.Remedy, instances ...string) string {
	out, _ := ctx.Value(resultsKey{}).(io.Writer)
	return Advise(out, r, instances...)
}

var addressPattern = regexp.MustCompile(`^(?i)https?://`)

// CommandLines prints a command for this system's shell, with the address and the login with which the user has reached
// the given instances, or else all of them. A command that takes only one address gets a line for each.
func CommandLines(out io.Writer, command hint.Command, instances ...string) (lines []string) {
	c := connectionOf(out)
	if c == nil {
		return []string{QuoteCommand(command)}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	target, _, err := c.cmd.Root().Find(command)
	hasAddress := slices.ContainsFunc(command, addressPattern.MatchString) // An instance must not direct the login elsewhere.
	if err != nil || !takesLogin(target) || hasAddress {
		return []string{QuoteCommand(command)}
	}
	if len(instances) == 0 || len(c.addresses) == 0 {
		instances = c.addresses
	}
	flags, addresses := c.reach(target, slices.Contains(command, "--sidecar"), instances)
	if len(addresses) < 2 || strings.Contains(target.Use, "[URL...]") {
		return []string{QuoteCommand(slices.Concat(command, flags, addresses))}
	}
	for _, address := range addresses {
		lines = append(lines, QuoteCommand(slices.Concat(command, flags, []string{address})))
	}
	return lines
}

// reach returns the flags and the addresses with which a command reaches some instances, or their Orthanc.
func (c *connection) reach(target *cobra.Command, namesSidecar bool, instances []string) (flags, addresses []string) {
	copyFlags := func(fromPrefix, toPrefix string, names ...string) {
		for _, name := range names {
			if value := c.value(fromPrefix + name); value != "" && target.Flag(toPrefix+name) != nil {
				flags = append(flags, "--"+toPrefix+name, value)
			}
		}
	}
	callsOnlyOrthanc := target.Flag("sidecar") == nil
	callsBoth := target.Flag("orthanc") != nil
	switch {
	case c.isSidecar && callsOnlyOrthanc:
		copyFlags("", "", "user", "password-file", "ca-file")
		copyFlags("orthanc-", "", "token-file", "token-header")
		return flags, strings.Fields(c.value("orthanc"))
	case c.isSidecar && namesSidecar:
		return nil, nil
	case c.isSidecar:
		if file := c.value("sidecar"); file != "" && file != target.Flag("sidecar").NoOptDefVal {
			flags = []string{"--sidecar=" + file}
		} else if len(c.addresses) == 0 {
			flags = []string{"--sidecar"}
		}
		copyFlags("", "", "token-file", "token-header", "ca-file")
		if callsBoth {
			copyFlags("", "", "orthanc", "user", "password-file", "orthanc-token-file", "orthanc-token-header")
		}
	case namesSidecar: // The user has reached Orthanc, and the command is for its sidecar.
		if callsBoth && len(instances) > 0 {
			flags = []string{"--orthanc", instances[0]}
		}
		if callsBoth {
			copyFlags("", "", "user", "password-file", "ca-file")
			copyFlags("", "orthanc-", "token-file", "token-header")
		}
		return flags, nil
	default:
		copyFlags("", "", "user", "password-file", "token-file", "token-header", "ca-file")
	}
	return flags, instances
}
