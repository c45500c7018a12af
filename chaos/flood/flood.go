// Package flood tests whether an HTTP listener withstands unauthenticated clients that hold
// connections open: requests that stall in their body, incomplete headers, and connections that
// send nothing. It measures the memory and file descriptors of the listening process, and whether a
// legitimate client is served meanwhile. The tests of the sidecar and the plugin use it; "make
// chaos SUITE=hostile" runs them at full size.
//
// Latency is only reported, because it depends on the machine. The tests of package httpserver show
// in virtual time that a flood does not delay other clients.
package flood

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

// Wave is a number of connections that each send Text and then stall.
type Wave struct {
	Name  string
	Count int
	Text  string
}

// Waves returns 1,000 stalled bodies, 5,000 incomplete headers and 2,000 idle connections, each
// divided by Share.
func Waves(path string) []Wave {
	return []Wave{
		{"stalled POST", 1000 / Share, "POST " + path + " HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 100000\r\n\r\n1"},
		{"half header", 5000 / Share, "POST " + path + " HTTP/1.1\r\nHost: 127.0.0.1\r\nX-Filler: "},
		{"idle", 2000 / Share, ""},
	}
}

// Attack describes a flood and its target.
type Attack struct {
	PID   int
	Addr  string // address of the listener
	Waves []Wave
	Hold  time.Duration // how long the connections are held after the last has been opened
	// Probe makes one request to the data path. It is called throughout, and must have a timeout.
	Probe func(ctx context.Context) error
}

// Result holds the measurements of an attack.
type Result struct {
	Opened, Held     int // connections that were opened, and those that the server still holds at the end
	Rest, Peak, End  Usage
	Served           int // number of successful probes
	Failed           []error
	Median, Slowest  time.Duration // latency of the successful probes
	latencies        []time.Duration
	mu               sync.Mutex
	opened, released int
}

// Usage is the resource usage of a process, as the kernel reports it.
type Usage struct {
	MiB         float64 // resident memory
	Descriptors int
}

// Of returns the resource usage of a process. Only root can read the descriptors of a sidecar.
func Of(pid int) (u Usage, err error) {
	if u.MiB, _, err = Memory(pid); err != nil {
		return u, err
	}
	open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	u.Descriptors = len(open)
	return u, err
}

// Memory returns the current and the peak resident memory of a process, in MiB. Rusage.Maxrss
// cannot be used for the peak, because it includes the peak of the parent process.
func Memory(pid int) (now, peak float64, err error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, 0, err
	}
	for line := range strings.Lines(string(status)) {
		var kib float64
		if _, err := fmt.Sscanf(line, "VmRSS: %f kB", &kib); err == nil {
			now = kib / 1024
		}
		if _, err := fmt.Sscanf(line, "VmHWM: %f kB", &kib); err == nil {
			peak = kib / 1024
		}
	}
	if peak == 0 {
		return 0, 0, fmt.Errorf("process %d has ended", pid) // a zombie has no memory
	}
	return now, peak, nil
}

// Run performs the attack and returns its measurements.
func (a Attack) Run(ctx context.Context) (*Result, error) {
	r := &Result{}
	var err error
	if r.Rest, err = Of(a.PID); err != nil {
		return nil, err
	}
	r.Peak = r.Rest
	holding, release := context.WithCancel(ctx)
	var dials, background sync.WaitGroup
	background.Go(func() { a.trackPeakUsage(holding, r) })
	for _, w := range a.Waves {
		dials.Add(w.Count)
		background.Go(func() { a.runWave(holding, w, r, dials.Done) })
	}
	probing, stopProbing := context.WithCancel(ctx)
	background.Go(func() {
		defer stopProbing()
		dials.Wait()
		sleep(ctx, a.Hold)
	})
	for probing.Err() == nil {
		a.probe(ctx, r)
		sleep(probing, 20*time.Millisecond)
	}
	a.probe(ctx, r) // However slow the machine is, this request meets the whole flood.
	r.End, err = a.settledUsage(ctx, r)
	r.mu.Lock()
	r.Opened, r.Held = r.opened, r.opened-r.released
	r.mu.Unlock()
	release()
	background.Wait()
	slices.Sort(r.latencies)
	if r.Served = len(r.latencies); r.Served > 0 {
		r.Median, r.Slowest = r.latencies[len(r.latencies)/2], r.latencies[len(r.latencies)-1]
	}
	return r, err
}

// settledUsage returns the process's usage as soon as it is within the limits, or after
// settleTimeout. Go returns freed memory to the system gradually, and only after a garbage
// collection, so the legitimate client goes on meanwhile. Memory that is still in use never settles.
func (a Attack) settledUsage(ctx context.Context, r *Result) (Usage, error) {
	deadline := time.Now().Add(settleTimeout)
	for {
		u, err := Of(a.PID)
		isSettled := u.Descriptors-r.Rest.Descriptors <= maxDescriptors && u.MiB-r.Rest.MiB <= maxGrowth
		if err != nil || isSettled || ctx.Err() != nil || !time.Now().Before(deadline) {
			return u, err
		}
		a.probe(ctx, r)
		sleep(ctx, 20*time.Millisecond)
	}
}

// runWave opens the wave's connections and holds them until ctx is done. It calls dialed after each
// connection attempt.
func (a Attack) runWave(ctx context.Context, w Wave, r *Result, dialed func()) {
	slots := make(chan struct{}, 64) // limits concurrent connection attempts
	var all sync.WaitGroup
	for range w.Count {
		slots <- struct{}{}
		all.Go(func() {
			c, err := a.dial(ctx)
			<-slots
			dialed()
			if err != nil {
				return
			}
			end := context.AfterFunc(ctx, func() { c.Close() }) //nolint:errcheck // a close error does not matter here
			defer end()
			defer c.Close() //nolint:errcheck // a close error does not matter here
			r.increment(&r.opened)
			_, _ = io.WriteString(c, w.Text)
			_, _ = io.Copy(io.Discard, c) // returns when the server closes the connection
			if ctx.Err() == nil {
				r.increment(&r.released)
			}
		})
	}
	all.Wait()
}

func (r *Result) increment(n *int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	*n++
}

func (a Attack) dial(ctx context.Context) (net.Conn, error) {
	d := &net.Dialer{Timeout: 5 * time.Second}
	return d.DialContext(ctx, "tcp", a.Addr)
}

// probe makes one request as the legitimate client.
func (a Attack) probe(ctx context.Context, r *Result) {
	began := time.Now()
	if err := a.Probe(ctx); err != nil {
		r.Failed = append(r.Failed, err)
	} else {
		r.latencies = append(r.latencies, time.Since(began))
	}
}

// trackPeakUsage samples the process until ctx is done and records its peak usage.
func (a Attack) trackPeakUsage(ctx context.Context, r *Result) {
	for ctx.Err() == nil {
		if u, err := Of(a.PID); err == nil {
			r.Peak.MiB = max(r.Peak.MiB, u.MiB)
			r.Peak.Descriptors = max(r.Peak.Descriptors, u.Descriptors)
		}
		sleep(ctx, 50*time.Millisecond)
	}
}

func sleep(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}

// Check returns an error for each limit that the result exceeds.
func (r *Result) Check() error {
	var errs []error
	if n := r.End.MiB - r.Rest.MiB; n > maxGrowth {
		errs = append(errs, fmt.Errorf("memory grew by %.1f MiB", n))
	}
	if n := r.End.Descriptors - r.Rest.Descriptors; n > maxDescriptors {
		errs = append(errs, fmt.Errorf("%d descriptors more", n))
	}
	if r.Served == 0 || len(r.Failed) > 0 {
		errs = append(errs, fmt.Errorf("%d requests served, %d failed: %w", r.Served, len(r.Failed), errors.Join(r.Failed[:min(3, len(r.Failed))]...)))
	}
	return errors.Join(errs...)
}

// String formats the result as one line of a report.
func (r *Result) String() string {
	return fmt.Sprintf("%d opened, %d held; memory %.1f MiB at rest, %+.1f peak, %+.1f at the end; descriptors %d, %+d peak, %+d at the end; "+
		"%d requests served, %d failed, median %v, slowest %v",
		r.Opened, r.Held, r.Rest.MiB, r.Peak.MiB-r.Rest.MiB, r.End.MiB-r.Rest.MiB,
		r.Rest.Descriptors, r.Peak.Descriptors-r.Rest.Descriptors, r.End.Descriptors-r.Rest.Descriptors,
		r.Served, len(r.Failed), r.Median.Round(100*time.Microsecond), r.Slowest.Round(100*time.Microsecond))
}
