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

// hostRows check the rest of Orthanc while callers keep using a failing server. A row counts as
// delivered if Orthanc keeps responding, a healthy archive gets its study, and the DICOMweb servers
// are unchanged. The short rows give Orthanc only a few HTTP threads, so that blocked requests
// would use them up within seconds.
var hostRows = []comparisonRow{
	{name: "Orthanc keeps working: queries to an archive that answers 503", run: outageCase{archive: unavailableArchive, load: sendQuery, threads: 10}.compareDuringOutage},
	{name: "Orthanc keeps working: synchronous sends to an archive that answers 503", run: outageCase{archive: unavailableArchive, load: sendSynchronously, threads: 5, interval: time.Second}.compareDuringOutage},
	{name: "Orthanc keeps working: queries while the provider is silent", run: outageCase{archive: goodArchive, silentProvider: true, load: sendQuery, threads: 5}.compareDuringOutage},
	{name: "Orthanc keeps working: synchronous sends while the provider is silent", run: outageCase{archive: goodArchive, silentProvider: true, load: sendSynchronously, threads: 5, interval: time.Second}.compareDuringOutage},

	{name: "Orthanc keeps working: ten minutes of queries to an archive that answers 503", slow: true, run: outageCase{archive: unavailableArchive, load: sendQuery, duration: 10 * time.Minute}.compareDuringOutage},
	{name: "Orthanc keeps working: ten minutes of synchronous sends to an archive that answers 503", slow: true, run: outageCase{archive: unavailableArchive, load: sendSynchronously, duration: 10 * time.Minute}.compareDuringOutage},
	{name: "Orthanc keeps working: ten minutes of jobs for an archive that answers 503", slow: true, run: outageCase{archive: unavailableArchive, load: submitJob, interval: 2 * time.Second, duration: 10 * time.Minute}.compareDuringOutage},
	{name: "Orthanc keeps working: jobs while the provider is silent", slow: true, run: outageCase{archive: goodArchive, silentProvider: true, load: submitJob, interval: 2 * time.Second, duration: 3 * time.Minute}.compareDuringOutage},
	{name: "Orthanc keeps working: queries to an archive that never answers", slow: true, run: outageCase{archive: neverRespond, load: sendQuery, interval: 2 * time.Second, duration: 3 * time.Minute}.compareDuringOutage},
	{name: "Orthanc keeps working: queries while the first DNS server is down", slow: true, run: outageCase{archive: goodArchive, byName: true, load: sendQuery, duration: time.Minute}.compareDuringOutage},
	{name: "Orthanc keeps working: the doctor is polled while the provider is silent", slow: true, run: outageCase{archive: goodArchive, silentProvider: true, load: callDoctor, duration: time.Minute}.compareDuringOutage},
}

const (
	// The limits are far above what a busy test machine causes, and below what the faults cause.
	// The rows print the times that they measured.
	maxResponseTime = 15 * time.Second
	maxJobDelay     = 80 * time.Second
)

var unavailableArchive = respondWith("HTTP/1.1 503 Service Unavailable\r\n" + emptyBody)

// neverRespond reads a request and never answers it.
func neverRespond(x *rawExchange) { _, _ = io.Copy(io.Discard, x.conn) }

// A loadRequest is a request that callers repeat. Its failures are expected.
type loadRequest func(ctx context.Context, o *proctest.Orthanc, studyID string) error

func sendQuery(ctx context.Context, o *proctest.Orthanc, _ string) error {
	return o.Post(ctx, "/dicom-web/servers/troubled/get", map[string]any{"Uri": "/studies"}, nil)
}

func sendSynchronously(ctx context.Context, o *proctest.Orthanc, studyID string) error {
	return o.Post(ctx, "/dicom-web/servers/troubled/stow", map[string]any{"Resources": []string{studyID}, "Synchronous": true}, nil)
}

func submitJob(ctx context.Context, o *proctest.Orthanc, studyID string) error {
	return o.Post(ctx, "/dicom-web/servers/troubled/stow", map[string]any{"Resources": []string{studyID}, "Synchronous": false}, nil)
}

func callDoctor(ctx context.Context, o *proctest.Orthanc, _ string) error {
	_, err := o.Do(ctx, http.MethodGet, "/dicomweb-oauth/doctor", "", nil)
	return err
}

// outageCase describes a row of hostRows.
type outageCase struct {
	archive        archiveBehaviour
	byName         bool // the archive's URL has a host name
	silentProvider bool
	load           loadRequest
	interval       time.Duration // between two requests of the load; 0 means three a second
	duration       time.Duration // 0 means 15 s
	threads        int           // HttpThreadsCount; 0 means Orthanc's default
}

func (c outageCase) compareDuringOutage(t *testing.T, rig *testRig) (alone, product clientResult) {
	var plainOver, pluginOver atomic.Bool
	plain, withPlugin := c.startOrthanc(t, rig, false, &plainOver), c.startOrthanc(t, rig, true, &pluginOver)
	var both sync.WaitGroup
	both.Go(func() { alone = c.observeUnderLoad(t.Context(), rig, plain, &plainOver, "/system") })
	product = c.observeUnderLoad(t.Context(), rig, withPlugin, &pluginOver, "/system", "/dicomweb-oauth/live")
	both.Wait()
	return alone, product
}

// startOrthanc starts an Orthanc with three servers: "troubled", "healthy" and "operators". The
// last is always configured without the plugin. The troubled archive recovers when outageOver is
// set.
func (c outageCase) startOrthanc(t *testing.T, rig *testRig, withPlugin bool, outageOver *atomic.Bool) *proctest.Orthanc {
	t.Helper()
	faulty := func(x *rawExchange) {
		if outageOver.Load() {
			goodArchive(x)
		} else {
			c.archive(x)
		}
	}
	urls := map[string]string{"troubled": startArchiveURL(t, faulty), "healthy": startArchiveURL(t, goodArchive)}
	if c.byName {
		urls["troubled"] = "http://" + withHostName("archive.test", startArchive(t, remoteAddr, faulty, nil))
	}
	servers := map[string]any{"operators": map[string]any{"Url": startArchiveURL(t, goodArchive)}}
	dicomWeb, plugins := map[string]any{"Servers": servers}, []string{rig.tools.DicomWeb}
	if withPlugin {
		dicomWeb["OAuth"], plugins = c.oauthSection(t, rig, urls), append(plugins, rig.plugin)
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
	o, err := rig.StartOrthanc(t.Context(), proctest.OrthancConfig{Tools: rig.tools, Name: name, Plugins: plugins, Settings: settings})
	must(t, err)
	o.JobTimeout = maxJobDelay
	for server := range urls {
		must(t, proctest.Eventually(t.Context(), time.Minute, func(ctx context.Context) error { return o.CheckServerRegistered(ctx, server) }))
	}
	return o
}

func (c outageCase) oauthSection(t *testing.T, rig *testRig, urls map[string]string) map[string]any {
	section := rig.oauthSection(urls, nil)
	faulty := section["Servers"].(map[string]any)["troubled"].(map[string]any)
	delete(faulty, "Timeout")
	if c.silentProvider {
		faulty["TokenEndpoint"] = "http://" + startArchive(t, "127.0.0.1", neverRespond, nil) + "/token"
	}
	return section
}

// observeUnderLoad applies the load, and meanwhile polls some routes and sends studies to the healthy archive.
func (c outageCase) observeUnderLoad(ctx context.Context, rig *testRig, o *proctest.Orthanc, outageOver *atomic.Bool, routes ...string) clientResult {
	studyID, errLoad := o.ImportStudy(ctx, rig.study)
	before, errBefore := listServers(ctx, o)
	if err := errors.Join(errLoad, errBefore); err != nil {
		return clientResult{text: err.Error()}
	}
	callers, hangUp := context.WithCancel(ctx)
	var requests sync.WaitGroup
	defer requests.Wait()
	defer hangUp()

	end := time.Now().Add(cmp.Or(c.duration, 15*time.Second))
	var responses, sends latencyRecord
	var observers, sender sync.WaitGroup
	for _, route := range routes {
		observers.Go(func() {
			responses.measureRepeatedly(ctx, end, 500*time.Millisecond, maxResponseTime, func(ctx context.Context) error {
				_, err := o.Do(ctx, http.MethodGet, route, "", nil)
				return err
			})
		})
	}
	sender.Go(func() {
		sends.measureRepeatedly(ctx, end, 5*time.Second, maxJobDelay, func(ctx context.Context) error { return o.Stow(ctx, "healthy", rig.study) })
	})
	for time.Now().Before(end) && taskgroup.Sleep(ctx, cmp.Or(c.interval, time.Second/3)) {
		requests.Go(func() { c.load(callers, o, studyID) })
	}
	observers.Wait()
	outageOver.Store(true)
	sender.Wait()

	err := errors.Join(responses.err, sends.err)
	if err == nil {
		var after []byte
		if after, err = listServers(ctx, o); err == nil && !bytes.Equal(before, after) {
			err = fmt.Errorf("the DICOMweb servers changed from %s to %s", before, after)
		}
	}
	if err != nil {
		return clientResult{text: err.Error()}
	}
	return clientResult{delivered: true, text: fmt.Sprintf("routes %.1f s; healthy archive %.1f s, else %.1f s", responses.longest.Seconds(), sends.longest.Seconds(), sends.secondLongest.Seconds())}
}

func listServers(ctx context.Context, o *proctest.Orthanc) ([]byte, error) {
	return o.Do(ctx, http.MethodGet, "/dicom-web/servers?expand", "", nil)
}

// latencyRecord records the two longest durations of a repeated action, and its first error.
type latencyRecord struct {
	mu                     sync.Mutex
	longest, secondLongest time.Duration
	err                    error
}

// measureRepeatedly repeats an action until end, with a pause before each call and a time limit for each.
func (r *latencyRecord) measureRepeatedly(ctx context.Context, end time.Time, pause, limit time.Duration, action func(context.Context) error) {
	for time.Now().Before(end) && taskgroup.Sleep(ctx, pause) {
		limited, cancel := context.WithTimeout(ctx, limit)
		begin := time.Now()
		err := action(limited)
		took := time.Since(begin)
		cancel()
		r.mu.Lock()
		r.longest, r.secondLongest, r.err = max(r.longest, took), max(r.secondLongest, min(r.longest, took)), cmp.Or(r.err, err)
		r.mu.Unlock()
	}
}
