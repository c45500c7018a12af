package doctor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// newTestDoctor returns a Doctor with one check. It is closed when the test ends.
func newTestDoctor(t *testing.T, run func(context.Context) []Finding) *Doctor {
	t.Helper()
	d := New(slog.New(slog.DiscardHandler), func() []Check { return []Check{{"group", "thing", run}} })
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if err := d.Close(ctx); err != nil {
			t.Error(err)
		}
	})
	return d
}

func TestDiagnose_ConcurrentCallersShareOneRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int32
		d := newTestDoctor(t, func(context.Context) []Finding {
			time.Sleep(3 * time.Second)
			return []Finding{{Name: "thing", State: StateOK, Observed: fmt.Sprint(runs.Add(1))}}
		})
		wantRun := func(want string) {
			if r, err := d.Diagnose(t.Context()); err != nil || !r.OK || r.Groups[0].Findings[0].Observed != want {
				t.Errorf("%+v, %v; want run %s", r, err, want)
			}
		}
		var all sync.WaitGroup
		for range 20 {
			all.Go(func() { wantRun("1") })
		}
		all.Wait()
		time.Sleep(reportTTL - time.Second)
		wantRun("1")
		time.Sleep(time.Second)
		wantRun("2")
	})
}

func TestDiagnose_SeesAFixOnceTheReportExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		state := StateFailed
		d := newTestDoctor(t, func(context.Context) []Finding {
			return []Finding{{Name: "thing", State: state, Observed: ""}}
		})
		for _, want := range []bool{false, true} {
			if r, err := d.Diagnose(t.Context()); err != nil || r.OK != want {
				t.Errorf("%+v, %v; want right %v", r, err, want)
			}
			state = StateOK
			time.Sleep(reportTTL)
		}
	})
}

func TestDiagnose_ReturnsEvenIfACheckHangsOrPanics(t *testing.T) {
	for name, c := range map[string]struct {
		run   func(context.Context) []Finding
		state State
	}{
		"hangs":  {func(context.Context) []Finding { time.Sleep(time.Minute); return nil }, StateFailed},
		"panics": {func(context.Context) []Finding { panic("canary") }, StateNote},
		"is slow": {func(ctx context.Context) []Finding {
			<-ctx.Done()
			return []Finding{{Name: "thing", State: StateFailed, Observed: "late"}}
		}, StateFailed},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := New(nil, func() []Check {
					return []Check{{"group", "thing", c.run}, {"group", "other", func(context.Context) []Finding {
						return []Finding{{Name: "other", State: StateOK, Observed: ""}}
					}}}
				})
				began := time.Now()
				r, err := d.Diagnose(t.Context())
				if took := time.Since(began); err != nil || took > 15*time.Second {
					t.Fatalf("%v after %v", err, took)
				}
				found := r.Groups[0].Findings
				if len(found) != 2 || found[0].State != c.state || found[1].State != StateOK || strings.Contains(fmt.Sprint(r), "canary") {
					t.Errorf("%+v", r)
				}
				if err := d.Close(t.Context()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestDiagnose_FailsAfterClose(t *testing.T) {
	d := newTestDoctor(t, func(context.Context) []Finding { return nil })
	if err := d.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := d.Diagnose(t.Context()); !errors.Is(err, ErrClosed) {
		t.Errorf("%v", err)
	}
}

func TestLinkConsequences_BlamesOnlyAFailedConnection(t *testing.T) {
	findings := []Finding{
		{Name: "provider certificate", State: StateFailed},
		{Name: "archive connection", State: StateFailed},
		{Name: "token", State: StateFailed},
		{Name: "archive", State: StateFailed},
	}
	linkConsequences(findings)
	if findings[2].CausedBy != "" || findings[3].CausedBy != "archive connection" {
		t.Errorf("%+v", findings)
	}
}
