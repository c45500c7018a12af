package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// parcel is what one job was to send to one of our servers, and has not arrived. A later job
// for the same resources takes them over when it succeeds or fails. It does not take them earlier,
// because cancelling the later job must leave the earlier one as it was.
type parcel struct {
	Job       string    `json:"job"`
	Server    string    `json:"server"`
	Resources []string  `json:"resources"` // by Orthanc's ids
	Began     time.Time `json:"began"`
	Failed    time.Time `json:"failed"`  // zero while the job is under way
	Refused   bool      `json:"refused"` // for what is in it: only people send it again

	resent bool // the job is this plugin's
	spent  bool // the job has failed. If it is resubmitted, it skips what it had read, and may succeed

	cancelledByStop bool      // The plugin, not a user, cancelled the job because Orthanc is stopping.
	vanished        time.Time // When Orthanc was found to have forgotten the job without an event.
}

func (p parcel) isOpen() bool { return p.Failed.IsZero() && !p.hasVanished() }

func (p parcel) hasVanished() bool { return !p.vanished.IsZero() }

// delivery names one resource on its way to one server.
type delivery struct{ server, resource string }

// openDeliveries holds, for each delivery that open jobs are attempting, when the latest of them began.
type openDeliveries map[delivery]time.Time

func openDeliveriesOf(list []parcel) openDeliveries {
	open := openDeliveries{}
	for _, p := range list {
		if !p.isOpen() || p.resent { // A resent job has already taken over its resources.
			continue
		}
		for _, id := range p.Resources {
			if d := (delivery{p.Server, id}); p.Began.After(open[d]) {
				open[d] = p.Began
			}
		}
	}
	return open
}

// notCovered returns the resources of a parcel that no later open job is sending.
func (open openDeliveries) notCovered(p parcel) []string {
	return slices.DeleteFunc(slices.Clone(p.Resources), func(id string) bool {
		return open[delivery{p.Server, id}].After(p.Began)
	})
}

const (
	maxParcels = 5000    // bounds the list, which the database keeps as one text
	maxEvents  = 1 << 14 // far more jobs than Orthanc begins while one is asked for
)

// justNow is how long before the end of its job a transfer may have failed. If it was earlier,
// a study that the archive refuses is tried once more.
const justNow = 5 * time.Second

// unsent knows what has not arrived, by the jobs that Orthanc tells of. Orthanc itself repeats
// none, and forgets them when it ends. So the list is kept in its database.
type unsent struct {
	host       orthancHost
	log        *slog.Logger
	uri        string                                    // {DicomWeb.Root}servers
	ourServers func() []string                           // this plugin's servers
	final      func(server string, since time.Time) bool // what has failed there was about the images

	events  chan event
	sending sync.Mutex   // held while something is sent again
	ending  atomic.Int64 // since when Orthanc is, as Unix time in ns; 0: it is not

	mu        sync.Mutex // not held while Orthanc is called: our status waits
	list      []parcel
	cancelled []parcel       // oldest first; see setAsideCancelled
	tries     map[string]try // by server

	keeping sync.Mutex // held while the database is called
	kept    string     // the list as it is there; "" until it has been read
	warned  bool
}

// event is what Orthanc tells of a job: that it is pending, or its last state. Without a state
// Orthanc has told nothing.
type event struct{ id, state string }

func newUnsent(h orthancHost, log *slog.Logger) *unsent {
	return &unsent{host: h, log: log, events: make(chan event, maxEvents), tries: map[string]try{}}
}

// Job takes an event and returns at once: Orthanc holds a lock.
func (u *unsent) Job(id, state string) {
	select {
	case u.events <- event{id, state}:
	default:
		u.log.Warn("some unsent transfers may be forgotten", "error", "jobs begin faster than they can be followed")
	}
}

// Run follows the jobs until ctx ends. With alone it sends again what has failed for a reason
// that has passed.
func (u *unsent) Run(ctx context.Context, alone bool) {
	if alone {
		u.warn(u.needs(tellsOfWaiting))
	}
	began, tick := time.Now(), time.NewTicker(firstWait)
	defer tick.Stop()
	nextCancelCheck := began
	for ctx.Err() == nil {
		if alone && time.Since(began) >= firstWait { // by then the servers are registered
			u.again(time.Now())
		}
		u.keep()
		var cancelCheck <-chan time.Time
		if len(u.openJobs()) > 0 {
			cancelCheck = time.After(time.Until(nextCancelCheck))
		}
		select {
		case <-ctx.Done():
		case told := <-u.events:
			u.look(told)
			u.catchUp(ctx)
		case <-cancelCheck:
			start := time.Now()
			u.checkOpenJobs(ctx)
			nextCancelCheck = time.Now().Add(max(cancelCheckInterval, cancelCheckPauseFactor*time.Since(start)))
		case <-tick.C:
			u.forgetVanished()
		}
	}
}

// catchUp looks at the events that wait.
func (u *unsent) catchUp(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case told := <-u.events:
			u.look(told)
		default:
			return
		}
	}
}

// End is for the time in which Orthanc ends and our connections are cut. Orthanc crashes if a
// STOW job outlives that, so those that wait never begin, and Orthanc is held up until the others
// have noticed: they look twice a second. What has arrived is not sent again.
func (u *unsent) End(ctx context.Context) {
	u.catchUp(ctx)
	if !u.sending.TryLock() { // one more job may be about to begin
		u.endJobs(ctx)
		if !lock(ctx, &u.sending) {
			return
		}
	}
	defer u.sending.Unlock()
	u.endJobs(ctx)
}

func (u *unsent) endJobs(ctx context.Context) {
	var ids []string
	_ = callJSON(u.host, http.MethodGet, "/jobs", nil, &ids) // without an answer there is nothing to be done
	for u.keep(); len(ids) > 0 && ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		ids = slices.DeleteFunc(ids, func(id string) bool {
			state := u.look(event{id: id})
			if state == pending {
				u.with(id, func(p *parcel) { p.cancelledByStop = true })
				_ = callJSON(u.host, http.MethodPost, "/jobs/"+id+"/cancel", struct{}{}, nil) // the next look shows whether it had begun
			}
			return state != pending && state != running
		})
		u.keep()
	}
}

// look notes how a job to one of our servers is, and returns its state. What Orthanc has told
// counts more than that: the job may have been resubmitted since, or forgotten.
func (u *unsent) look(told event) (state string) {
	var j job
	_ = callJSON(u.host, http.MethodGet, "/jobs/"+told.id, nil, &j) // one that is gone has no state; other types have other things under the same names
	state = cmp.Or(told.state, j.State)
	if j.State != "" && !j.wasCancelled() {
		u.restoreIfResubmitted(told.id)
	}
	ending := time.Unix(0, u.ending.Load())
	isPast := told.state == "" && j.CompletionTime != "" && !j.wasRunning(ending)
	isNew := j.Type == stowJob && !isPast && slices.Contains(u.ourServers(), j.Content.Server)
	u.with(told.id, func(*parcel) { isNew = false })
	var asked []string
	if isNew {
		asked = j.asked(u.host)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.index(told.id) < 0 {
		if len(asked) == 0 {
			return ""
		}
		u.list = append(u.list, parcel{Job: told.id, Server: j.Content.Server, Resources: asked, Began: j.began()})
	}
	switch p := &u.list[u.index(told.id)]; {
	case j.wasCancelled() && !p.cancelledByStop:
		p.spent = p.spent || told.state == failure // Only a job that had begun has an event.
		u.setAsideCancelled(*p)
	case p.spent:
	case state == success:
		delete(u.tries, p.Server)
		u.take(*p, slices.Concat(append(slices.Collect(maps.Values(j.Content.Resources)), p.Resources)...))
		u.remove(told.id)
	case state != failure:
	case u.ending.Load() != 0 && (j.CompletionTime == "" || j.wasRunning(ending)):
		// Our own stop has cut it: the next start takes it for failed.
		p.vanished = time.Time{}
	case told.state == "" && j.wasRunning(time.Now().Add(-failureEventGrace)):
		// Polling has found a recent failure, which is recorded when its event arrives.
	default:
		p.spent, p.vanished = true, time.Time{}
		failed := *p
		u.failed(p, u.final(p.Server, time.Now().Add(-justNow)))
		u.take(failed, failed.Resources)
	}
	return j.State
}

// The next four are called with mu held.

func (u *unsent) index(job string) int {
	return slices.IndexFunc(u.list, func(p parcel) bool { return p.Job == job })
}

func (u *unsent) remove(job string) {
	u.list = slices.DeleteFunc(u.list, func(p parcel) bool { return p.Job == job })
}

// take takes resources out of the other parcels that began before one; a study may have grown before
// a later one. An empty one stays while its job is under way, or its failure would list it anew.
func (u *unsent) take(by parcel, ids []string) {
	taken := make(map[string]bool, len(ids))
	for _, id := range ids {
		taken[id] = true
	}
	for i, p := range u.list {
		if p.Job != by.Job && p.Server == by.Server && !p.Began.After(by.Began) {
			u.list[i].Resources = slices.DeleteFunc(p.Resources, func(id string) bool { return taken[id] })
		}
	}
	u.list = slices.DeleteFunc(u.list, func(p parcel) bool { return len(p.Resources) == 0 && !p.Failed.IsZero() })
}

func (u *unsent) failed(p *parcel, refused bool) {
	p.Failed, p.Refused = time.Now(), refused
	if !refused { // else the archive is there
		wait := min(max(2*u.tries[p.Server].wait, firstWait), longWait)
		u.tries[p.Server] = try{p.Failed.Add(wait), wait}
	}
	if len(p.Resources) == 0 {
		u.remove(p.Job)
	}
}

// keep writes the list down if it has changed. What fails is tried again the next time.
func (u *unsent) keep() {
	u.keeping.Lock()
	defer u.keeping.Unlock()
	var err error
	if u.kept == "" {
		err = u.recall()
	}
	text, lost := u.text()
	if u.kept != "" && text != u.kept {
		if failed := u.host.SetProperty(text); failed != nil {
			err = failed
		} else {
			u.kept = text
		}
	}
	if err = cmp.Or(err, lost); err != nil && !u.warned {
		u.log.Warn("some unsent transfers may be forgotten", "error", err)
	}
	u.warned = err != nil
}

// recall reads the list, or what is whole of it. What was under way when Orthanc ended has failed.
func (u *unsent) recall() error {
	text, err := u.host.Property()
	if err != nil {
		return fmt.Errorf("read the list: %w", err)
	}
	before := []parcel{}
	if err = json.Unmarshal([]byte(cmp.Or(text, "[]")), &before); err != nil {
		err = fmt.Errorf("the list in Orthanc's database is damaged: %w", err)
	}
	before = slices.DeleteFunc(before, func(p parcel) bool { return p.Job == "" })
	open := openDeliveriesOf(before)
	for i, p := range before {
		before[i].Resources = open.notCovered(p)
		if now := time.Now(); p.Failed.IsZero() || p.Failed.After(now) {
			before[i].Failed = now
		}
	}
	before = slices.DeleteFunc(before, func(p parcel) bool { return len(p.Resources) == 0 })
	u.kept = string(encodeJSON(before))
	u.mu.Lock()
	defer u.mu.Unlock()
	u.list = append(before, u.list...)
	return err
}

// text returns the list as it is to be stored. Of too many failures it forgets the oldest. Jobs
// under way push out none: Orthanc bounds them, and the last ones are only not stored.
func (u *unsent) text() (text string, lost error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	failures := 0
	for i, p := range slices.Backward(u.list) {
		if !p.Failed.IsZero() {
			if failures++; failures > maxParcels {
				u.list = slices.Delete(u.list, i, i+1) // moves only those that have been seen
			}
		}
	}
	stored := slices.DeleteFunc(slices.Clone(u.list), parcel.hasVanished)
	if failures > maxParcels || len(stored) > maxParcels {
		lost = fmt.Errorf("the list has more than %d jobs", maxParcels)
	}
	return string(encodeJSON(stored[:min(len(stored), maxParcels)])), lost
}
