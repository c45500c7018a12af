package netutil

import (
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// RetryAfter returns the pause that a response requests (RFC 9110, 10.2.3), or 0. A date is compared
// with the response's own Date header, because the sender's clock may differ from the local one.
func RetryAfter(h http.Header) time.Duration {
	value := strings.TrimSpace(h.Get("Retry-After"))
	if seconds, err := strconv.ParseUint(value, 10, 64); err == nil {
		return time.Duration(min(seconds, math.MaxInt32)) * time.Second //nolint:gosec // 31 bits cannot overflow.
	}
	until, err := http.ParseTime(value)
	if err != nil {
		return 0
	}
	return max(0, until.Sub(ResponseTime(h)))
}

// ResponseTime returns the result of ResponseDate, or the local time if the response has no Date.
func ResponseTime(h http.Header) time.Time {
	now := time.Now()
	if date, ok := ResponseDate(h, now); ok {
		return date
	}
	return now
}

// ResponseDate returns the time on the sender's clock at which a response was delivered. That is its
// Date plus its Age, because an HTTP cache repeats the Date of the original response (RFC 9111, 5.1).
// Age counts only up to the local time now, because some caches send it with a current Date.
func ResponseDate(h http.Header, now time.Time) (date time.Time, ok bool) {
	date, err := http.ParseTime(h.Get("Date"))
	if err != nil {
		return time.Time{}, false
	}
	first, _, _ := strings.Cut(h.Get("Age"), ",")
	seconds, _ := strconv.ParseUint(strings.TrimSpace(first), 10, 31) // The result is 0 for an invalid Age, and the maximum for a huge one.
	age := min(time.Duration(seconds)*time.Second, now.Sub(date))     //nolint:gosec // 31 bits cannot overflow.
	return date.Add(max(0, age).Truncate(time.Second)), true
}
