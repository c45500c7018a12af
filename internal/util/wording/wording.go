// Package wording formats counts, durations and lists of names for messages.
package wording

import (
	"fmt"
	"strings"
	"time"
	"unicode/utf8"
)

// MaxNamesShown is how many names AbbreviateNames lists.
const MaxNamesShown = 5

// Count formats a number with its noun, as in "1 study" or "2 studies".
func Count(n int, singular, plural string) string {
	if n == 1 {
		return "1 " + singular
	}
	return fmt.Sprintf("%d %s", n, plural)
}

// Studies formats a number of studies.
func Studies(n int) string { return Count(n, "study", "studies") }

// Seconds is like Duration, for the whole seconds in which the API reports durations.
func Seconds(seconds int64) string { return Duration(time.Duration(seconds) * time.Second) }

// Duration formats a duration in the largest unit that is still precise enough for a reader.
func Duration(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 2*day:
		return fmt.Sprintf("%d h", d/time.Hour)
	}
	return fmt.Sprintf("%d days", d/day)
}

// AbbreviateNames joins the first few names, and adds how many are left out.
func AbbreviateNames(names []string) string {
	text := strings.Join(names[:min(len(names), MaxNamesShown)], ", ")
	if more := len(names) - MaxNamesShown; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// WithVerb lists names, followed by the form of a verb that agrees with their number.
func WithVerb(names []string, singular, plural string) string {
	if len(names) == 1 {
		return names[0] + " " + singular
	}
	return AbbreviateNames(names) + " " + plural
}

// Capitalize converts the first letter of a text to upper case.
func Capitalize(text string) string {
	_, size := utf8.DecodeRuneInString(text)
	return strings.ToUpper(text[:size]) + text[size:]
}
