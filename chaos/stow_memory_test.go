package chaos

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"net/http"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// stowMiB is the size of the study. The figures in chaos/figures.md use 512 MiB, but less is enough
// to show whether memory stays flat.
var stowMiB = flag.Int("chaos.stow", 64, "MiB of the study that is sent through the plugin")

const (
	instanceMiB = 8
	// maxRuntimeMemory limits the memory that the Go runtime inside Orthanc obtains from the
	// system, regardless of how much data passes through. It allows 25 MiB plus the garbage that
	// accumulates while other programs keep the collector from running.
	maxRuntimeMemory = 40 << 20
	// stowTimeout allows for the largest study on a busy machine.
	stowTimeout = 5 * time.Minute
)

func TestPlugin_MemoryStaysFlatWhileStudiesPassThrough(t *testing.T) {
	tools := needOrthanc(t)
	w := newWorld(t, worldOptions{discardUploads: true})
	o := w.startOrthanc(t, tools, "orthanc", w.oauthSection("memory"), nil)
	id := loadLargeStudy(t, o, *stowMiB/instanceMiB)
	for _, n := range []int{1, 4} {
		began := time.Now()
		peak := w.measureStowMemory(t, o, id, n)
		rate := float64(n**stowMiB) * (1 << 20) / 1e6 / time.Since(began).Seconds()
		t.Logf("%d x %d MiB: %.0f MB/s, at most %.1f MiB taken from the system", n, *stowMiB, rate, peak/(1<<20))
		if peak > maxRuntimeMemory {
			t.Errorf("%d at once: %.1f MiB, want at most %d", n, peak/(1<<20), maxRuntimeMemory>>20)
		}
	}
	if got := len(w.idp.Requests()); got != 1 {
		t.Errorf("%d token requests, want 1", got)
	}
}

// loadLargeStudy stores a study of n instances in an Orthanc and returns its Orthanc ID.
func loadLargeStudy(t *testing.T, o *proctest.Orthanc, n int) string {
	t.Helper()
	var study struct{ ParentStudy string }
	for i := range n {
		d := idptest.Instance{
			Class: "1.2.840.10008.5.1.4.1.1.7", SOP: fmt.Sprintf("1.2.3.4.%d", i+1), StudyDate: "20260101", Modality: "OT",
			PatientName: "Big^Study", PatientID: "big", Study: "1.2.3.1", Series: "1.2.3.2",
		}
		raw, err := o.Do(t.Context(), http.MethodPost, "/instances", "application/dicom", bytes.NewReader(d.Encode(instanceMiB<<20)))
		must(t, err)
		must(t, proctest.Decode("/instances", raw, &study))
	}
	return study.ParentStudy
}

// measureStowMemory sends a study n times concurrently and returns the peak memory of the plugin's
// Go runtime, in bytes.
func (w *testWorld) measureStowMemory(t *testing.T, o *proctest.Orthanc, id string, n int) (peak float64) {
	t.Helper()
	ctx, done := context.WithCancel(t.Context())
	defer done()
	var sends errgroup.Group
	for range n {
		sends.Go(func() error { return stowAndWait(ctx, o, id) })
	}
	ended := make(chan error, 1)
	go func() { ended <- sends.Wait() }()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for {
		sys, err := getMetric(ctx, o.Client, "go_memstats_sys_bytes")
		must(t, err)
		peak = max(peak, sys)
		select {
		case err := <-ended:
			must(t, err)
			return peak
		case <-tick.C:
		}
	}
}

func stowAndWait(ctx context.Context, o *proctest.Orthanc, id string) error {
	var job struct{ ID string }
	body := map[string]any{"Resources": []string{id}, "Synchronous": false}
	if err := o.Post(ctx, "/dicom-web/servers/"+archive+"/stow", body, &job); err != nil {
		return err
	}
	return proctest.Eventually(ctx, stowTimeout, func(ctx context.Context) error {
		var state struct{ State, ErrorDescription string }
		if err := o.Get(ctx, "/jobs/"+job.ID, &state); err != nil {
			return err
		}
		switch state.State {
		case "Success":
			return nil
		case "Failure":
			return proctest.Permanent(fmt.Errorf("stow: %s", state.ErrorDescription))
		}
		return fmt.Errorf("stow: still %s", state.State)
	})
}
