package verify

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
)

// Since is the start of the period in which a study must have changed to be checked. The zero
// value selects all studies.
type Since struct {
	age time.Duration // It counts back from Orthanc's clock, which may differ from this machine's.
	at  time.Time
}

// ParseSince parses a duration such as 72h or 7d, a date or a time. A date or time without a zone
// is in the zone of now, except in Orthanc's own format, which is in UTC.
func ParseSince(text string, now time.Time) (Since, error) {
	if age, err := parseAge(text); err == nil && age > 0 {
		return Since{age: age}, nil
	}
	at, err := time.Parse(orthanc.TimeLayout, text)
	for _, layout := range []string{time.DateOnly, "20060102", time.RFC3339, time.DateTime, "2006-01-02T15:04:05", "2006-01-02 15:04", "2006-01-02T15:04"} {
		if err != nil {
			at, err = time.ParseInLocation(layout, text, now.Location())
		}
	}
	if err != nil {
		return Since{}, errors.New("--since needs a duration such as 72h or 7d, a date such as 2027-01-31, or a time such as 2027-01-31T18:00")
	}
	if at.After(now) {
		return Since{}, errors.New("--since is in the future, so it would select no study")
	}
	return Since{at: at}, nil
}

func parseAge(text string) (time.Duration, error) {
	number, isDays := strings.CutSuffix(text, "d")
	if !isDays {
		return time.ParseDuration(text)
	}
	days, err := strconv.ParseUint(number, 10, 16) // More days could overflow a Duration.
	return time.Duration(days) * 24 * time.Hour, err
}

// resolve returns the start of the period, or the zero time for all studies.
func (s Since) resolve(orthancNow time.Time) time.Time {
	if s.age > 0 {
		return orthancNow.Add(-s.age)
	}
	return s.at.UTC()
}
