package terminal

import (
	"regexp"
	"strings"
)

// shellWordPattern matches a word of a command line. A flag stays with the word after it, unless that is
// another flag.
var shellWordPattern = regexp.MustCompile(`(?:--[a-z-]+ +\b)?(?:'[^']*'|"[^"]*"|\S)+`)

// WrapCommands wraps the command lines and comments of an example at screenWidth. The commands still work when
// they are pasted, because a line that continues ends with the shell's continuation character.
func WrapCommands(text, continuation string, screenWidth int) string {
	var out []string
	for line := range strings.SplitSeq(text, "\n") {
		content := strings.TrimLeft(line, " ")
		indent := line[:len(line)-len(content)]
		comment, isComment := strings.CutPrefix(content, "# ")
		switch {
		case textWidth(line) <= screenWidth, content == "":
			out = append(out, line)
		case isComment:
			for _, part := range wrapWords(comment, screenWidth-len(indent+"# ")) {
				out = append(out, indent+"# "+part)
			}
		default:
			out = append(out, wrapCommand(indent, content, " "+continuation, screenWidth)...)
		}
	}
	return strings.Join(out, "\n")
}

func wrapCommand(indent, command, lineEnd string, screenWidth int) (lines []string) {
	command, isContinued := strings.CutSuffix(command, lineEnd)
	words := shellWordPattern.FindAllString(command, -1)
	line := indent + words[0]
	for _, word := range words[1:] {
		if textWidth(line+" "+word+lineEnd) <= screenWidth {
			line += " " + word
			continue
		}
		lines = append(lines, line+lineEnd)
		line = indent + detailIndent + word
	}
	if isContinued {
		line += lineEnd
	}
	return append(lines, line)
}
