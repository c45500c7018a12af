package main

import (
	"strings"

	"orthanc-oauth/internal/util/sanitize"
)

// shellArg formats text as one argument of a command that users copy, with quotes if it needs them.
// Text with unprintable characters cannot be copied from a terminal, so it is replaced by
// placeholder in capitals.
func shellArg(text, placeholder string) string {
	word := sanitize.ShellArgOrPlaceholder(text, placeholder)
	if word == text || sanitize.Line(text) != text {
		return word
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// shellArgs formats file names as arguments of a command that users copy.
func shellArgs(files ...string) string {
	words := make([]string, len(files))
	for i, file := range files {
		words[i] = shellArg(file, "file")
	}
	return strings.Join(words, " ")
}
