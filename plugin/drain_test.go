package main

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestDrain_WaitsBrieflyForSendsToOurServers(t *testing.T) {
	list := func(server, state string) string {
		return fmt.Sprintf(`[{"ID": "j", "Type": %q, "State": %q, "Content": {"Server": %q}}]`, stowJob, state, server)
	}
	for name, c := range map[string]struct {
		before, after string // the list of jobs, which changes just before 3*drainPollInterval
		takes         time.Duration
		reported      int
	}{
		"no job":                     {"[]", "[]", 0, 0},
		"a job that ended earlier":   {list("pacs", failure), "[]", 0, 0},
		"a job for another server":   {list("theirs", running), "[]", 0, 0},
		"a job that succeeds":        {list("pacs", pending), list("pacs", success), 3 * drainPollInterval, 1},
		"a job that fails":           {list("pacs", running), list("pacs", failure), 3 * drainPollInterval, 1},
		"a job that hangs":           {list("pacs", running), list("pacs", running), drainTimeout, 0},
		"a job that names no server": {list("", running), list("", running), drainTimeout, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := newFakeOrthanc()
				o.jobs = c.before
				p := pluginForJobs(t, o)
				change := time.AfterFunc(3*drainPollInterval-time.Millisecond, func() { o.update(func(o *fakeOrthanc) { o.jobs = c.after }) })
				defer change.Stop()
				begin := time.Now()
				p.drainJobs(time.Now().Add(drainTimeout))
				if took, reported := time.Since(begin), len(p.unsent.events); took != c.takes || reported != c.reported {
					t.Errorf("took %v, want %v; reported %d jobs, want %d", took, c.takes, reported, c.reported)
				}
			})
		})
	}
}
