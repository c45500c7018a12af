package main

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"orthanc-oauth/internal/app/admin"
)

// The pauses of what is sent again without being asked for.
const (
	graceTime = 5 * time.Minute // after a failure, for scripts that try again themselves
	firstWait = 15 * time.Second
	longWait  = 4 * time.Minute // between two tries while an archive is away
)

// try is when a server is tried again without being asked for.
type try struct {
	at   time.Time
	wait time.Duration
}

// waiting returns what has failed, the oldest failure first: studies that fail each time let
// the others pass. What was for a server that is gone waits until it is configured again.
// Resources that a later job is sending at the moment are left out.
func (u *unsent) waiting() (list []parcel) {
	ours := u.ourServers()
	u.mu.Lock()
	defer u.mu.Unlock()
	open := openDeliveriesOf(u.list)
	for _, p := range u.list {
		if p.Failed.IsZero() || !slices.Contains(ours, p.Server) {
			continue
		}
		if p.Resources = open.notCovered(p); len(p.Resources) > 0 {
			list = append(list, p)
		}
	}
	slices.SortStableFunc(list, func(a, b parcel) int { return a.Failed.Compare(b.Failed) })
	return list
}

// Waiting names the jobs that have failed.
func (u *unsent) Waiting() (jobs []string) {
	for _, p := range u.waiting() {
		jobs = append(jobs, p.Job)
	}
	return jobs
}

// Resend sends again what has failed: to one server, and by one job, unless these are "". It
// returns the first error, or admin.ErrUnknownJob if the named job is not waiting.
func (u *unsent) Resend(server, job string) (sent int, first error) {
	u.sending.Lock()
	defer u.sending.Unlock()
	defer u.keep()
	selected := slices.DeleteFunc(u.waiting(), func(p parcel) bool {
		return server != "" && server != p.Server || job != "" && job != p.Job
	})
	for _, p := range selected {
		began, err := u.send(p.Job)
		if first = cmp.Or(first, err); began {
			sent++
		}
	}
	if sent == 0 && first == nil {
		first = u.needs(tellsOfFailed)
	}
	if job != "" && len(selected) == 0 && first == nil {
		first = admin.ErrUnknownJob
	}
	return sent, first
}

// again sends one parcel of each server that may work again. The next one follows when it has
// arrived.
func (u *unsent) again(now time.Time) {
	if u.ending.Load() != 0 || !u.sending.TryLock() {
		return // somebody does
	}
	defer u.sending.Unlock()
	busy := map[string]bool{}
	u.mu.Lock()
	for server, next := range u.tries {
		busy[server] = now.Before(next.at)
	}
	for _, p := range u.list {
		busy[p.Server] = busy[p.Server] || p.resent && p.isOpen()
	}
	u.mu.Unlock()
	for _, p := range u.waiting() {
		if !busy[p.Server] && !p.Refused && now.Sub(p.Failed) >= graceTime {
			began, err := u.send(p.Job)
			u.warn(err)
			busy[p.Server] = began || err != nil
		}
	}
}

func (u *unsent) warn(err error) {
	if err != nil {
		u.log.Warn("cannot send again what has failed", "error", err)
	}
}

// send has a new job send what another has failed to. If none begins, that is one more failure.
func (u *unsent) send(job string) (began bool, err error) {
	if u.ending.Load() != 0 {
		return false, errors.New("orthanc is stopping")
	}
	u.dropIfCancelled(job)
	var p parcel
	u.with(job, func(listed *parcel) { p, p.Resources = *listed, openDeliveriesOf(u.list).notCovered(*listed) })
	if len(p.Resources) == 0 {
		return false, nil // The job was cancelled, or a later job has taken it over.
	}
	next := parcel{Server: p.Server, Began: time.Now()}
	if next.Began.Before(p.Began) { // The clock was set back; the new job must still count as the later one.
		next.Began = p.Began
	}
	if next.Resources, err = u.there(p); err == nil && len(next.Resources) > 0 {
		next.Job, err = u.submit(next)
	}
	if err != nil {
		u.with(job, func(p *parcel) { u.failed(p, p.Refused) })
		return false, fmt.Errorf("orthanc does not send to %q: %w", p.Server, err)
	}
	if next.Job == "" {
		return false, nil // Everything has been deleted.
	}
	// The new job replaces the failed one at once, so that cancelling it ends the transfer for good.
	u.with(job, func(*parcel) { // else the new job's events came before its name, and the list knows
		u.take(next, next.Resources)
		if u.index(next.Job) < 0 {
			u.list = append(u.list, next)
		}
	})
	u.with(next.Job, func(p *parcel) { p.resent = true })
	return true, nil
}

// with calls f, under the lock, if a job is listed.
func (u *unsent) with(job string, f func(*parcel)) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if i := u.index(job); i >= 0 {
		f(&u.list[i])
	}
}

// there returns what Orthanc still has of a parcel, and forgets the rest. One deleted study would
// fail them all.
func (u *unsent) there(p parcel) (ids []string, err error) {
	var all []struct{ ID string }
	if err := callJSON(u.host, http.MethodPost, "/tools/bulk-content", map[string]any{"Resources": p.Resources, "Short": true}, &all); err != nil {
		return nil, err
	}
	for _, one := range all {
		ids = append(ids, one.ID)
	}
	deleted := slices.DeleteFunc(p.Resources, func(id string) bool { return slices.Contains(ids, id) })
	u.with(p.Job, func(*parcel) { u.take(parcel{Server: p.Server, Began: p.Began}, deleted) })
	return ids, nil
}

// submit begins a job. The server's name stands as it is: Orthanc decodes no path that a plugin
// calls.
func (u *unsent) submit(p parcel) (job string, err error) {
	var begun struct{ ID string }
	err = callJSON(u.host, http.MethodPost, u.uri+"/"+p.Server+"/stow", map[string]any{"Resources": p.Resources, "Synchronous": false}, &begun)
	if err == nil && begun.ID == "" {
		err = errors.New("it names no job")
	}
	return begun.ID, err
}

// needs returns an error if the DICOMweb plugin is older than 1.minor. One that is built from its
// sources has no number.
func (u *unsent) needs(minor int) error {
	var web struct{ Version string }
	_ = callJSON(u.host, http.MethodGet, "/plugins/dicom-web", nil, &web) // the registrar says if there is none
	if has, err := strconv.Atoi(strings.TrimPrefix(web.Version, "1.")); err == nil && has < minor {
		return fmt.Errorf("this needs version 1.%d of Orthanc's DICOMweb plugin, which has %s", minor, web.Version)
	}
	return nil
}
