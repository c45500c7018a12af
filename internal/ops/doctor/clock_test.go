package doctor

import (
	"net/http"
	"testing"
	"time"
)

func TestCompareClocks_NotesOnlyACertainLag(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	connect := func(offset, took time.Duration) Connection {
		clock := readClock(now.Add(offset).UTC().Format(http.TimeFormat), now.Add(-took), now)
		return Connection{[]Finding{Target{Role: "archive"}.clockFinding(clock.estimate())}, clock}
	}
	const fast = 20 * time.Millisecond
	for name, c := range map[string]struct {
		archive, provider Connection
		want              State
	}{
		"2 s behind":                     {connect(-2*time.Second, fast), connect(0, fast), StateNote},
		"one tick of the Date header":    {connect(-time.Second, fast), connect(0, fast), StateOK},
		"ahead":                          {connect(25*time.Second, fast), connect(0, fast), StateOK},
		"only this machine is wrong":     {connect(-25*time.Second, fast), connect(-25*time.Second, fast), StateOK},
		"a slow response":                {connect(-5*time.Second, 5*time.Second), connect(0, fast), StateOK},
		"the provider's time is unknown": {connect(-25*time.Second, fast), Connection{}, StateOK},
		"far behind":                     {connect(-time.Hour, fast), connect(0, fast), StateFailed},
	} {
		if got := CompareClocks(c.archive, c.provider)[0]; got.State != c.want {
			t.Errorf("%s: got %+v, want %q", name, got, c.want)
		}
	}
}
