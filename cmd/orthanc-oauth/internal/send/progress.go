package send

import (
	"fmt"
	"time"
)

// Progress counts the studies of a running transfer.
type Progress struct {
	Studies int // This many were planned.
	Done    int // These have arrived, have failed, or were left out on the way.
	Failed  int

	startedAt          time.Time
	weight, sentWeight int64
}

func (p *Progress) count(state State, change int) {
	if state != Left {
		p.Done += change
	}
	if state == Failed {
		p.Failed += change
	}
}

// Note returns the text that follows the numbers of a progress bar.
func (p Progress) Note() string {
	note := fmt.Sprintf("%d failed", p.Failed)
	elapsed := time.Since(p.startedAt)
	// The first jobs are small, so their rate says little.
	if p.sentWeight == 0 || p.sentWeight >= p.weight || elapsed < jobTime {
		return note
	}
	minutes := int64(elapsed.Minutes()*float64(p.weight-p.sentWeight)/float64(p.sentWeight)) + 1
	if minutes < 120 {
		return fmt.Sprintf("%s, %d min left", note, minutes)
	}
	return fmt.Sprintf("%s, %d h left", note, (minutes+30)/60)
}
