//go:build chaos

package alone

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/util/taskgroup"
)

// hostRows check the rest of Orthanc while callers keep using a server that is in trouble. A row
// counts as delivered if Orthanc keeps answering, a healthy archive gets its study, and the
// DICOMweb servers are unchanged. The short rows give Orthanc few threads, so that a fault uses
// them up within seconds.
var hostRows = []row{
	{name: "Orthanc keeps working: queries to an archive that answers 503", run: outage{archive: unavailable, load: queries, threads: 10}.run},
	{name: "Orthanc keeps working: synchronous sends to an archive that answers 503", run: outage{archive: unavailable, load: synchronousSends, threads: 5, interval: time.Second}.run},
	{name: "Orthanc keeps working: queries while the provider is silent", run: outage{archive: good, silentProvider: true, load: queries, threads: 5}.run},
	{name: "Orthanc keeps working: synchronous sends while the provider is silent", run: outage{archive: good, silentProvider: true, load: synchronousSends, threads: 5, interval: time.Second}.run},

	{name: "Orthanc keeps working: ten minutes of queries to an archive that answers 503", slow: true, run: outage{archive: unavailable, load: queries, duration: 10 * time.Minute}.run},
	{name: "Orthanc keeps working: ten minutes of synchronous sends to an archive that answers 503", slow: true, run: outage{archive: unavailable, load: synchronousSends, duration: 10 * time.Minute}.run},
	{name: "Orthanc keeps working: ten minutes of jobs for an archive that answers 503", slow: true, run: outage{archive: unavailable, load: jobs, interval: 2 * time.Second, duration: 10 * time.Minute}.run},
	{name: "Orthanc keeps working: jobs while the provider is silent", slow: true, run: outage{archive: good, silentProvider: true, load: jobs, interval: 2 * time.Second, duration: 3 * time.Minute}.run},
	{name: "Orthanc keeps working: queries to an archive that never answers", slow: true, run: outage{archive: silent, load: queries, interval: 2 * time.Second, duration: 3 * time.Minute}.run},
	{name: "Orthanc keeps working: queries while the first DNS server is down", slow: true, run: outage{archive: good, byName: true, load: queries, duration: time.Minute}.run},
	{name: "Orthanc keeps working: the doctor is polled while the provider is silent", slow: true, run: outage{archive: good, silentProvider: true, load: doctorCalls, duration: time.Minute}.run},
}

const (
	// The limits are far above what a busy test machine causes, and below what the faults cause.
	// The rows print the times that they measured.
	maxResponseTime = 15 * time.Second
	maxJobDelay     = 80 * time.Second
)

var unavailable = answers("HTTP/1.1 503 Service Unavailable\r\n" + empty)

// silent reads a request and never answers it.
func silent(x *exchange) { _, _ = io.Copy(io.Discard, x.conn) }

// A load is a request that callers repeat. Its failures are expected.
type load func(ctx context.Context, o *proctest.Orthanc, studyID string) error

func queries(ctx context.Context, o *proctest.Orthanc, _ string) error {
	return o.Post(ctx, "/dicom-web/servers/troubled/get", map[string]any{"Uri": "/studies"}, nil)
}

func synchronousSends(ctx context.Context, o *proctest.Orthanc, studyID string) error {
	return o.Post(ctx, "/dicom-web/servers/troubled/stow", map[string]any{"Resources": []string{studyID}, "Synchronous": true}, nil)
}

func jobs(ctx context.Context, o *proctest.Orthanc, studyID string) error {
	return o.Post(ctx, "/dicom-web/servers/troubled/stow", map[string]any{"Resources": []string{studyID}, "Synchronous": false}, nil)
}

func doctorCalls(ctx context.Context, o *proctest.Orthanc, _ string) error {
	_, err := o.Do(ctx, http.MethodGet, "/dicomweb-oauth/doctor", "", nil)
	return err
}

// outage describes a row of hostRows.
type outage struct {
	archive        behaviour
	byName         bool // the archive's URL has a host name
	silentProvider bool
	load           load
	interval       time.Duration // between two requests of the load; 0 means three a second
	duration       time.Duration // 0 means 15 s
	threads        int           // HttpThreadsCount; 0 means Orthanc's default
}

func (c outage) run(t *testing.T, s *stand) (alone, product result) {
	var plainOver, pluginOver atomic.Bool
	plain, withPlugin := c.startOrthanc(t, s, false, &plainOver), c.startOrthanc(t, s, true, &pluginOver)
	var both sync.WaitGroup
	both.Go(func() { alone = c.observe(t.Context(), s, plain, &plainOver, "/system") })
	product = c.observe(t.Context(), s, withPlugin, &pluginOver, "/system", "/dicomweb-oauth/live")
	both.Wait()
	return alone, product
}

// startOrthanc starts an Orthanc with the servers "troubled" and "healthy", and a server of the
// operator's own. The troubled archive recovers when over is set.
func (c outage) startOrthanc(t *testing.T, s *stand, withPlugin bool, over *atomic.Bool) *proctest.Orthanc {
	t.Helper()
	troubled := func(x *exchange) {
		if over.Load() {
			good(x)
		} else {
			c.archive(x)
		}
	}
	urls := map[string]string{"troubled": base(t, troubled), "healthy": base(t, good)}
	if c.byName {
		urls["troubled"] = "http://" + named("archive.test", listen(t, remote, troubled, nil))
	}
	servers := map[string]any{"operators": map[string]any{"Url": base(t, good)}}
	dicomWeb, plugins := map[string]any{"Servers": servers}, []string{s.tools.DicomWeb}
	if withPlugin {
		dicomWeb["OAuth"], plugins = c.section(t, s, urls), append(plugins, s.plugin)
	} else {
		for name, url := range urls {
			servers[name] = map[string]any{"Url": url}
		}
	}
	settings := map[string]any{"DicomWeb": dicomWeb, "KeepAlive": false, "JobsHistorySize": 100}
	if c.threads != 0 {
		settings["HttpThreadsCount"] = c.threads
	}
	name := fmt.Sprint(strings.ReplaceAll(filepath.Base(t.Name()), ":", ""), "-", withPlugin)
	o, err := s.Orthanc(t.Context(), proctest.OrthancConfig{Tools: s.tools, Name: name, Plugins: plugins, Settings: settings})
	must(t, err)
	o.JobPatience = maxJobDelay
	for server := range urls {
		must(t, proctest.Eventually(t.Context(), time.Minute, func(ctx context.Context) error { return o.Knows(ctx, server) }))
	}
	return o
}

func (c outage) section(t *testing.T, s *stand, urls map[string]string) map[string]any {
	section := s.section(urls, nil)
	troubled := section["Servers"].(map[string]any)["troubled"].(map[string]any)
	delete(troubled, "Timeout")
	if c.silentProvider {
		troubled["TokenEndpoint"] = "http://" + listen(t, "127.0.0.1", silent, nil) + "/token"
	}
	return section
}

// observe applies the load, and meanwhile polls some routes and sends studies to the healthy archive.
func (c outage) observe(ctx context.Context, s *stand, o *proctest.Orthanc, over *atomic.Bool, routes ...string) result {
	studyID, errLoad := o.Load(ctx, s.study)
	before, errBefore := listServers(ctx, o)
	if err := errors.Join(errLoad, errBefore); err != nil {
		return result{text: err.Error()}
	}
	callers, hangUp := context.WithCancel(ctx)
	var requests sync.WaitGroup
	defer requests.Wait()
	defer hangUp()

	end := time.Now().Add(cmp.Or(c.duration, 15*time.Second))
	var responses, sends slowest
	var observers, sender sync.WaitGroup
	for _, route := range routes {
		observers.Go(func() {
			responses.measure(ctx, end, 500*time.Millisecond, maxResponseTime, func(ctx context.Context) error {
				_, err := o.Do(ctx, http.MethodGet, route, "", nil)
				return err
			})
		})
	}
	sender.Go(func() {
		sends.measure(ctx, end, 5*time.Second, maxJobDelay, func(ctx context.Context) error { return o.Stow(ctx, "healthy", s.study) })
	})
	for time.Now().Before(end) && taskgroup.Sleep(ctx, cmp.Or(c.interval, time.Second/3)) {
		requests.Go(func() { c.load(callers, o, studyID) })
	}
	observers.Wait()
	over.Store(true)
	sender.Wait()

	err := errors.Join(responses.err, sends.err)
	if err == nil {
		var after []byte
		if after, err = listServers(ctx, o); err == nil && !bytes.Equal(before, after) {
			err = fmt.Errorf("the DICOMweb servers changed from %s to %s", before, after)
		}
	}
	if err != nil {
		return result{text: err.Error()}
	}
	return result{delivered: true, text: fmt.Sprintf("routes %.1f s; healthy archive %.1f s, else %.1f s", responses.first.Seconds(), sends.first.Seconds(), sends.second.Seconds())}
}

func listServers(ctx context.Context, o *proctest.Orthanc) ([]byte, error) {
	return o.Do(ctx, http.MethodGet, "/dicom-web/servers?expand", "", nil)
}

// slowest records the two longest durations of a repeated action, and its first error.
type slowest struct {
	mu            sync.Mutex
	first, second time.Duration
	err           error
}

// measure repeats an action until the end, with a pause before each time and a limit for each.
func (s *slowest) measure(ctx context.Context, end time.Time, pause, limit time.Duration, action func(context.Context) error) {
	for time.Now().Before(end) && taskgroup.Sleep(ctx, pause) {
		limited, cancel := context.WithTimeout(ctx, limit)
		begin := time.Now()
		err := action(limited)
		took := time.Since(begin)
		cancel()
		s.mu.Lock()
		s.first, s.second, s.err = max(s.first, took), max(s.second, min(s.first, took)), cmp.Or(s.err, err)
		s.mu.Unlock()
	}
}
