package transfers

import "time"

// UploadsByHour counts a server's successful and failed uploads in each of the last 24 hours. The
// current hour is last.
type UploadsByHour struct {
	Sent   [24]int `json:"sent"`
	Failed [24]int `json:"failed"`
}

// uploadWindow is a sliding window of hourly upload counts.
type uploadWindow struct {
	UploadsByHour
	lastHour int64 // the hour of the last bucket, in hours since 1970
}

// advanceTo shifts the window so that its last bucket contains now, and returns the counts.
func (w *uploadWindow) advanceTo(now time.Time) *UploadsByHour {
	hour := now.Unix() / 3600
	if elapsed := min(hour-w.lastHour, int64(len(w.Sent))); elapsed > 0 {
		for _, counts := range []*[24]int{&w.Sent, &w.Failed} {
			copy(counts[:], counts[elapsed:])
			clear(counts[int64(len(counts))-elapsed:])
		}
		w.lastHour = hour
	}
	return &w.UploadsByHour
}
