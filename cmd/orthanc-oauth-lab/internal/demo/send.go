package demo

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// sendPause is the interval between two sends of an instance while the demo waits for the token's
// renewal. The rate resembles a modality's traffic.
const sendPause = 200 * time.Millisecond

// sendAfterRollOver is how long sends continue after the token has rolled over, so that a late
// second token request would be noticed.
//
// It also ages the token for the next step, which allows one rejection per instance: package tokens
// sends a rejected token once more if it is less than 2 s old.
const sendAfterRollOver = 2 * time.Second

// maxDuration records the longest of many durations. It is safe for concurrent use.
type maxDuration struct {
	mu  sync.Mutex
	max time.Duration
}

func (m *maxDuration) add(d time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.max = max(m.max, d)
}

func (m *maxDuration) get() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.max
}

// sendUntil sends from every live instance until done returns true, and then for sendAfterRollOver.
// It prints each token request that the identity provider receives.
func (dr *demoRun) sendUntil(ctx context.Context, slowest *maxDuration, done func() bool) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	g, gctx := errgroup.WithContext(ctx)
	stopSending := make(chan struct{}) // closed when sends should end
	for _, m := range dr.liveMembers() {
		g.Go(func() error { return m.sendRepeatedly(gctx, stopSending, slowest) })
	}
	g.Go(func() error {
		defer close(stopSending)
		return dr.awaitRollOver(gctx, done)
	})
	return g.Wait()
}

// sendRepeatedly sends the member's study until stopSending is closed.
func (m *fleetMember) sendRepeatedly(ctx context.Context, stopSending <-chan struct{}, slowest *maxDuration) error {
	pause := time.NewTicker(sendPause)
	defer pause.Stop()
	for {
		begin := time.Now()
		if err := m.sendStudy(ctx); err != nil {
			return err
		}
		slowest.add(time.Since(begin))
		select {
		case <-stopSending:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-pause.C:
		}
	}
}

// awaitRollOver prints progress until done has been true for sendAfterRollOver.
func (dr *demoRun) awaitRollOver(ctx context.Context, done func() bool) error {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	reported := dr.idp.Counts().Total
	heartbeat := time.Now()
	var since time.Time
	for {
		if n := dr.idp.Counts().Total; n > reported {
			reported = n
			dr.printf("idp", "received token request number %d", n)
		}
		if time.Since(heartbeat) > 5*time.Second {
			heartbeat = time.Now()
			dr.printf("", "%d uploads so far", dr.totalSends())
		}
		if since.IsZero() && done() {
			since = time.Now()
			dr.printf("", "the archive is receiving the renewed token")
		}
		if !since.IsZero() && time.Since(since) > sendAfterRollOver {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for the token renewal: %w", ctx.Err())
		case <-tick.C:
		}
	}
}

// totalSends returns the number of successful sends of all members.
func (dr *demoRun) totalSends() (n int64) {
	for _, m := range dr.members {
		n += m.sends.Load()
	}
	return n
}
