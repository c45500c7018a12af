package proxy

import "time"

// Day is what became of a server's uploads in the last 24 hours, by hour, this one last.
type Day struct {
	Sent   [24]int `json:"sent"`
	Failed [24]int `json:"failed"`
}

// day is a Day that goes on.
type day struct {
	Day
	hour int64 // the last one, since 1970
}

// hours returns the counts, without what is too old by now.
func (d *day) hours(now time.Time) *Day {
	hour := now.Unix() / 3600
	if over := min(hour-d.hour, int64(len(d.Sent))); over > 0 {
		for _, counts := range []*[24]int{&d.Sent, &d.Failed} {
			copy(counts[:], counts[over:])
			clear(counts[int64(len(counts))-over:])
		}
		d.hour = hour
	}
	return &d.Day
}
