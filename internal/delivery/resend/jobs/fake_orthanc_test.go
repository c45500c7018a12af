package jobs

import (
	"encoding/json"
	"errors"
	"maps"
	"path"
	"slices"
	"sync"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
)

// stepInterval is how often a running job takes a step.
const stepInterval = 500 * time.Millisecond

// fakeOrthanc has the routes for jobs. Only the test changes a job, and sends its events.
type fakeOrthanc struct {
	mu         sync.Mutex
	jobs       map[string]*orthanc.Job
	properties map[int]string
	calls      map[string]int // by URI

	isBroken      bool          // All routes fail.
	latency       time.Duration // Each call takes this long.
	steppingSince time.Time     // Jobs take no steps if it is zero, as after a cancel.
}

func newFakeOrthanc() *fakeOrthanc {
	return &fakeOrthanc{jobs: map[string]*orthanc.Job{}, properties: map[int]string{}, calls: map[string]int{}}
}

func (o *fakeOrthanc) Do(request orthanc.Request) (orthanc.Response, error) {
	o.mu.Lock()
	defer time.Sleep(o.latency)
	defer o.mu.Unlock()
	o.calls[request.URI]++
	var result any
	switch name := path.Base(request.URI); {
	case o.isBroken:
		return orthanc.Response{}, errors.New("internal error")
	case name == "cancel":
	case name == "jobs":
		ids := slices.Sorted(maps.Keys(o.jobs))
		slices.Reverse(ids) // The tracker must not rely on a sorted list.
		result = ids
	case o.jobs[name] == nil:
		return orthanc.Response{}, orthanc.ErrNotFound
	default:
		if !o.steppingSince.IsZero() {
			o.jobs[name].EffectiveRuntime = time.Since(o.steppingSince).Truncate(stepInterval).Seconds()
		}
		result = o.jobs[name]
	}
	body, err := json.Marshal(result)
	return orthanc.Response{Body: body}, err
}

func (o *fakeOrthanc) GlobalProperty(id int) (text string, _ error) {
	o.withLock(func() { text = o.properties[id] })
	return text, nil
}

func (o *fakeOrthanc) SetGlobalProperty(id int, text string) error {
	o.withLock(func() { o.properties[id] = text })
	return nil
}

func (o *fakeOrthanc) callsOf(uri string) (count int) {
	o.withLock(func() { count = o.calls[uri] })
	return count
}

func (o *fakeOrthanc) withLock(f func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	f()
}
