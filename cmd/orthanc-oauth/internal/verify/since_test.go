package verify

import (
	"testing"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
)

func TestParseSince(t *testing.T) {
	now := time.Date(2027, 3, 10, 12, 0, 0, 0, time.FixedZone("", 2*60*60))
	orthancNow := now.Add(time.Minute).UTC()
	for text, want := range map[string]string{
		"24h":                  "20270309T100100",
		"7d":                   "20270303T100100",
		"2027-03-01":           "20270228T220000",
		"20270301":             "20270228T220000",
		"2027-03-01T08:30":     "20270301T063000",
		"2027-03-01T08:30:00Z": "20270301T083000",
		"20270301T083000":      "20270301T083000",
	} {
		since, err := ParseSince(text, now)
		if got := since.resolve(orthancNow).Format(orthanc.TimeLayout); err != nil || got != want {
			t.Errorf("%s: got %s, %v, want %s", text, got, err, want)
		}
	}
	for _, text := range []string{"", "0", "24", "-1h", "0d", "999999d", "yesterday", "2027-02-30", "2027-03-11"} {
		if _, err := ParseSince(text, now); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}
