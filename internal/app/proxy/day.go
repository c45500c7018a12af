package proxy

import "time"

// Day is what became of a server's uploads in the last 24 hours, by hour, this one last.
type Day struct {
	Sent   [24]int `json:"sent"`
	Failed [24]int `json:"failed"`
}

// uploadWindow is a Day that goes on.
type uploadWindow struct {
	Day
	lastHour int64 // the last one, since 1970
}

// advanceTo returns the counts, without what is too old by now.
func (d *uploadWindow) advanceTo(now time.Time) *Day {
	hour := now.Unix() / 3600
	if elapsed := min(hour-d.lastHour, int64(len(d.Sent))); elapsed > 0 {
		for _, counts := range []*[24]int{&d.Sent, &d.Failed} {
			copy(counts[:], counts[elapsed:])
			clear(counts[int64(len(counts))-elapsed:])
		}
		d.lastHour = hour
	}
	return &d.Day
}
