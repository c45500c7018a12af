package main

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/app/transfers"
	"orthanc-oauth/internal/util/taskgroup"
)

// stowJob is the type of the jobs in which Orthanc's DICOMweb plugin sends. Those that
// retrieve do not say from where, and other requests have none.
const stowJob = "DicomWebStowClient"

// From these versions on, 1.18 and 1.23, the DICOMweb plugin says what a job sends, and to whom.
const (
	tellsOfFailed  = 18
	tellsOfWaiting = 23
)

// Orthanc's words about a job.
const (
	pending   = "Pending"
	running   = "Running"
	success   = "Success"
	failure   = "Failure"
	instances = "Instances"
	cancelled = 37 // an ErrorCode
)

// job is what is read of one of Orthanc's jobs. The rest may name patients.
type job struct {
	ID             string
	Type           string
	State          string
	ErrorCode      int
	CreationTime   string // as in orthancTime
	CompletionTime string // once it has ended
	Content        struct {
		Server    string              // if it is "", it may be any
		Resources map[string][]string // by level: all instances, and above them what was asked for
	}
}

// asked returns what a job was asked to send. Single instances are listed among those of its
// studies: if there are more than these have, all count singly.
func (j job) asked(r restAPI) (ids []string) {
	singles := len(j.Content.Resources[instances])
	for level, some := range j.Content.Resources {
		if level == instances {
			continue
		}
		for _, id := range some {
			var has struct{ CountInstances int }
			_ = callJSON(r, http.MethodGet, "/"+strings.ToLower(level)+"/"+id+"/statistics", nil, &has) // one that is gone has none
			ids, singles = append(ids, id), singles-has.CountInstances
		}
	}
	if singles > 0 {
		return slices.Compact(slices.Sorted(slices.Values(j.Content.Resources[instances])))
	}
	return ids
}

func (j job) wasCancelled() bool { return j.State == failure && j.ErrorCode == cancelled }

func (j job) began() time.Time {
	if at, err := time.Parse(orthancTime, j.CreationTime); err == nil {
		return at
	}
	return time.Now()
}

// orthancTime is how Orthanc writes an instant, in UTC; mostly with a fraction of a second.
const orthancTime = "20060102T150405"

// wasRunning reports whether a job ran at an instant, or may have begun since. One that
// fails goes on for up to half a second after its transfer.
func (j job) wasRunning(at time.Time) bool {
	ended, err := time.Parse(orthancTime, j.CompletionTime)
	return j.State == running || err == nil && !ended.Before(at)
}

// jobs finds the job of a transfer that failed. Orthanc is asked for one at a time, and is
// left alone for most of the time: a job lists all that it sends, and thousands may fail.
type jobs struct {
	rest restAPI

	mu    sync.Mutex // held while Orthanc is asked
	pause time.Time  // until when it is left alone
	ended atomic.Bool
}

// restShare is how much longer Orthanc is left alone than it took to answer.
const restShare = 9

// Of returns the id of the only job that the transfer can belong to, "" where there is
// none, or more than one.
func (j *jobs) Of(f transfers.Failure) (id string) {
	if f.Operation != "STOW" || !j.mu.TryLock() {
		return ""
	}
	defer j.mu.Unlock()
	asked := time.Now()
	if j.ended.Load() || asked.Before(j.pause) {
		return ""
	}
	var all []job
	_ = callJSON(j.rest, http.MethodGet, "/jobs?expand", nil, &all) // it skips what jobs of other types have under the same names
	j.pause = time.Now().Add(restShare * time.Since(asked))
	for _, one := range all {
		if one.Type != stowJob || one.Content.Server != "" && one.Content.Server != f.Server || !one.wasRunning(f.Time) {
			continue
		}
		if id != "" {
			return ""
		}
		id = one.ID
	}
	return id
}

// End lets nobody ask any more, and waits for a question under way: Orthanc's REST interface is
// about to go.
func (j *jobs) End(ctx context.Context) {
	j.ended.Store(true)
	if lock(ctx, &j.mu) {
		j.mu.Unlock()
	}
}

// lock gives up when ctx ends: the holder may be in a call into Orthanc, which takes no context.
func lock(ctx context.Context, mu *sync.Mutex) bool {
	for !mu.TryLock() {
		if !taskgroup.Sleep(ctx, time.Millisecond) {
			return false
		}
	}
	return true
}
