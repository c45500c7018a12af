package stall

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestProgress_RestartsItsTimers(t *testing.T) {
	const timeout = 10 * time.Second
	for name, c := range map[string]struct {
		events []string // one each second
		want   time.Duration
	}{
		"progress before Follow is ignored":  {nil, timeout},
		"the last progress counts":           {[]string{"progress", "progress"}, timeout + 2*time.Second},
		"progress after Unfollow is ignored": {[]string{"progress", "unfollow", "progress"}, timeout + time.Second},
		"a later Reset wins":                 {[]string{"progress", "reset", "unfollow"}, timeout + 2*time.Second},
		"an earlier stall is ignored":        {[]string{"stall", "progress"}, timeout + 2*time.Second},
		"a later stall postpones":            {[]string{"progress", "stall"}, timeout + 1500*time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var meter Meter
				var progress Progress
				meter.NoteProgress(&progress)
				time.Sleep(time.Second)
				began := time.Now()
				fired := make(chan time.Duration)
				timer := meter.AfterFunc(timeout, func() { fired <- time.Since(began) })
				timer.Follow(&progress, func() time.Duration { return timeout })
				actions := map[string]func(){
					"progress": func() { meter.NoteProgress(&progress) },
					"unfollow": timer.Unfollow,
					"reset":    func() { timer.Reset(timeout) },
					"stall":    func() { meter.Record(500 * time.Millisecond) },
				}
				for _, event := range c.events {
					time.Sleep(time.Second)
					actions[event]()
				}
				if got := <-fired; got != c.want {
					t.Errorf("fired after %v, want %v", got, c.want)
				}
			})
		})
	}
}
