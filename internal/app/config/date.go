package config

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode"
)

// errNoDate does not quote the value, which may be the client secret. Providers' portals show the
// expiry date next to the secret, so an operator can easily copy the wrong one.
var errNoDate = errors.New("the value is not a valid date; write it as YYYY-MM-DD, such as 2028-03-31")

// timeOfDay matches a time that follows a date, with everything after it, such as a time zone.
var timeOfDay = regexp.MustCompile(`(T|,? |,? at )\d{1,2}:\d\d.*$`)

// unambiguousDateLayouts are the layouts in which day and month cannot be confused. That includes
// 2.1.2006, because every country that writes dots and puts the year last puts the day first.
var unambiguousDateLayouts = []string{
	"2006-1-2", "2006/1/2", "2006.1.2", "20060102", "2.1.2006", "2. 1. 2006",
	"Jan 2 2006", "January 2 2006", "2 Jan 2006", "2 January 2006", "2-Jan-2006",
	"Mon Jan 2 2006", "Monday January 2 2006", "Mon 2 Jan 2006", "Monday 2 January 2006",
}

// ParseDate parses a date as an operator copies it from a provider's portal, and returns the start
// of that day in UTC. It ignores a time of day. A date such as 3/4/2028 is an error, because the
// order of its day and month depends on the country.
func ParseDate(text string) (time.Time, error) {
	isSeparator := func(r rune) bool { return unicode.IsSpace(r) || r == ',' }
	text = strings.Map(dropZeroWidth, text)
	text = timeOfDay.ReplaceAllString(strings.Join(strings.FieldsFunc(text, isSeparator), " "), "")
	for _, layout := range unambiguousDateLayouts {
		if date, err := time.Parse(layout, text); err == nil && isPlausibleYear(date) {
			return date, nil
		}
	}
	slashed := strings.ReplaceAll(text, "-", "/")
	monthFirst, _ := time.Parse("1/2/2006", slashed)
	dayFirst, _ := time.Parse("2/1/2006", slashed)
	switch {
	case isPlausibleYear(monthFirst) && isPlausibleYear(dayFirst) && !monthFirst.Equal(dayFirst):
		const inWords = "2 January"
		return time.Time{}, fmt.Errorf("%q is ambiguous; write %s for %s, or %s for %s", text,
			monthFirst.Format(time.DateOnly), monthFirst.Format(inWords), dayFirst.Format(time.DateOnly), dayFirst.Format(inWords))
	case isPlausibleYear(monthFirst):
		return monthFirst, nil
	case isPlausibleYear(dayFirst):
		return dayFirst, nil
	}
	return time.Time{}, errNoDate
}

// isPlausibleYear reports whether a credential can expire in the year of date. It is false for the
// zero time, which time.Parse returns with an error.
func isPlausibleYear(date time.Time) bool { return date.Year() >= 2000 }

// dropZeroWidth is a mapping for strings.Map that removes invisible formatting characters, such as
// the direction marks that browsers put into dates.
func dropZeroWidth(r rune) rune {
	if unicode.Is(unicode.Cf, r) {
		return -1
	}
	return r
}
