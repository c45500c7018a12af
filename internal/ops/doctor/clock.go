package doctor

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"orthanc-oauth/internal/util/oscmd"
)

const (
	// maxSkew is the largest acceptable difference between two clocks. Most servers that check a
	// token's timestamps tolerate one to five minutes.
	maxSkew = time.Minute
	// minArchiveLag is how far an archive's clock must certainly be behind the provider's to deserve
	// a note. Two Date headers that are 2 s apart exceed it, and two that are 1 s apart, as those of
	// equal clocks can be, do not.
	minArchiveLag = 500 * time.Millisecond
)

// clockOffset is how far a host's clock is ahead of the local one. It is a range, because a Date
// header has whole seconds and is written at an unknown moment of the request.
type clockOffset struct{ least, most time.Duration }

// readClock compares a response's Date header with the local clock. It returns nil if the header is
// missing or invalid.
func readClock(date string, sentAt, receivedAt time.Time) *clockOffset {
	remoteTime, err := http.ParseTime(date)
	if err != nil {
		return nil
	}
	return &clockOffset{least: remoteTime.Sub(receivedAt), most: remoteTime.Add(time.Second).Sub(sentAt)}
}

func (o clockOffset) estimate() time.Duration { return o.least/2 + o.most/2 }

// clockFinding reports how far the target's clock differs from the local one.
func (t Target) clockFinding(offset time.Duration) Finding {
	name := t.Role + " clock"
	difference := offset.Abs().Round(time.Second)
	if offset.Abs() < maxSkew {
		return Finding{Name: name, State: StateOK, Observed: "within " + max(time.Second, difference).String() + " of this machine's clock"}
	}
	direction := "ahead of"
	if offset > 0 {
		direction = "behind"
	}
	return Finding{Name: name, State: StateFailed, Observed: fmt.Sprintf("this machine's clock is %s %s the %s's", difference, direction, t.Role), Fix: "enable time synchronization (NTP) on both machines; to check this machine, run " + oscmd.CheckClock()}
}

// CompareClocks returns the findings about an archive, with a note instead of a passed clock check
// if its clock is behind the provider's. The check does not fail, because most archives allow for
// a small difference.
func CompareClocks(archive, provider Connection) []Finding {
	if archive.clock == nil || provider.clock == nil || provider.clock.least-archive.clock.most < minArchiveLag {
		return archive.Findings
	}
	findings := slices.Clone(archive.Findings)
	if f := &findings[len(findings)-1]; f.State == StateOK {
		lag := (provider.clock.estimate() - archive.clock.estimate()).Round(time.Second)
		f.State = StateNote
		f.Observed = fmt.Sprintf("%s behind the provider's clock; an archive that does not allow for clock skew rejects each new token for that long", lag)
		f.Fix = "enable time synchronization (NTP) on the archive and on the identity provider"
	}
	return findings
}
