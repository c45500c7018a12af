package terminal

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode"

	"golang.org/x/text/width"

	"orthanc-oauth/internal/util/sanitize"
)

// textWidth returns the number of columns that text occupies.
func textWidth(text string) (columns int) {
	for _, r := range text {
		switch kind := width.LookupRune(r).Kind(); {
		case unicode.Is(unicode.Mn, r):
		case kind == width.EastAsianWide, kind == width.EastAsianFullwidth:
			columns += 2
		default:
			columns++
		}
	}
	return columns
}

const (
	// quoted and value match arguments of a command.
	quoted = `\$?'[^']*'(?:\\''[^']*')*`
	value  = `(?:"[^"]*"|` + quoted + `|[\w./\\~@][^\s,;)]*)`
)

var (
	// wordPattern matches the text between two possible line breaks. A command counts as one
	// word, so that it can be copied. The pattern affects only where lines break.
	wordPattern = regexp.MustCompile(`\S*orthanc-oauth(?: unsent (?:resend|drop|acknowledge)| service [a-z]+| [a-z-]+)\b` +
		`(?:(?: ` + value + `)?(?: --[a-z-]+(?:[= ]` + value + `)?| ['"]?https?://[^\s,;)]+)+| ` + quoted + `)?\S*` +
		`|(?:chmod|chown|getent|dig) \S+ \S+|(?:openssl|systemctl|timedatectl|icacls|certutil|w32tm|curl\.exe|(?:ss|netstat) -\w+)\b[^;,"]*[^;," ]\S*|\S+`)
	// prosePattern matches what never occurs in an ID or a URL. An archive's error can be
	// JSON, HTML or in a script without spaces.
	prosePattern = regexp.MustCompile(`[{}<>\p{Han}\p{Hiragana}\p{Katakana}\p{Thai}]|":`)
)

// splitWords returns the parts of text that stay on one line. A part is wider than limit only if it
// may be a command, an ID or a URL.
func splitWords(text string, limit int) (words []string) {
	for _, word := range wordPattern.FindAllString(text, -1) {
		isCommand := strings.Contains(word, " ")
		if textWidth(word) <= limit || isCommand || !prosePattern.MatchString(word) {
			words = append(words, word)
			continue
		}
		start, used := 0, 0
		for i, r := range word {
			columns := textWidth(string(r))
			if used+columns > limit && i > start {
				words = append(words, word[start:i])
				start = i
				used = 0
			}
			used += columns
		}
		words = append(words, word[start:])
	}
	return words
}

// wrapWords breaks text into lines of at most limit columns. A longer word gets a line of its own.
func wrapWords(text string, limit int) (lines []string) {
	if textWidth(text) <= limit {
		return []string{text}
	}
	line := ""
	for _, word := range splitWords(text, limit) {
		switch {
		case line == "":
			line = word
		case textWidth(line)+1+textWidth(word) > limit:
			lines = append(lines, line)
			line = word
		default:
			line += " " + word
		}
	}
	return append(lines, line)
}

// hangText returns prefix followed by text, wrapped at screenWidth and aligned after the prefix. A
// word that does not fit there moves to the left as far as necessary. A screenWidth of 0 turns
// wrapping off.
func hangText(prefix, text string, screenWidth int) (lines []string) {
	if screenWidth == 0 {
		return []string{prefix + text}
	}
	indent := textWidth(prefix)
	for i, line := range wrapWords(text, max(screenWidth-indent, 1)) {
		room := screenWidth - textWidth(line)
		if i == 0 && indent <= room {
			lines = append(lines, strings.TrimRight(prefix+line, " "))
			continue
		}
		if i == 0 && strings.TrimSpace(prefix) != "" {
			lines = append(lines, strings.TrimRight(prefix, " "))
		}
		lines = append(lines, strings.Repeat(" ", max(min(indent, room), 0))+line)
	}
	return lines
}

// PrintWrapped prints prefix and text as one line. At a terminal, it wraps the text and aligns it
// after the prefix.
func PrintWrapped(out io.Writer, prefix, text string) {
	fmt.Fprintln(out, strings.Join(hangText(prefix, sanitize.Line(text), Width(out)), "\n"))
}

// definitionPattern matches the start of an indented line up to the text that hangs: a term and the
// gap after it, or only the indentation.
var definitionPattern = regexp.MustCompile(`^ +(?:\S+(?: \S+){0,2}  +)?`)

// Reflow wraps the paragraphs and the indented definitions of a help text at screenWidth. It keeps
// the line breaks of those that fit.
func Reflow(text string, screenWidth int) string {
	var out []string
	for lines := strings.Split(text, "\n"); len(lines) > 0; {
		prefix := definitionPattern.FindString(lines[0])
		count := 1
		for count < len(lines) && lines[0] != "" && continuesAt(lines[count], len(prefix)) {
			count++
		}
		paragraph := lines[:count]
		lines = lines[count:]
		if screenWidth > 0 && widestOf(paragraph) > screenWidth {
			words := strings.Fields(strings.Join(paragraph, " ")[len(prefix):])
			paragraph = hangText(prefix, strings.Join(words, " "), screenWidth)
		}
		out = append(out, paragraph...)
	}
	return strings.Join(out, "\n")
}

// continuesAt reports whether the text of line starts exactly at the given indentation.
func continuesAt(line string, indent int) bool {
	text := strings.TrimLeft(line, " ")
	return text != "" && len(line)-len(text) == indent
}

func widestOf(texts []string) (widest int) {
	for _, text := range texts {
		widest = max(widest, textWidth(text))
	}
	return widest
}
