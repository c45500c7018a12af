package resend

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"
)

const (
	// sharedRefreshInterval is how soon an Orthanc sees the backlog of others on its database.
	sharedRefreshInterval = 2 * time.Second
	// localRefreshInterval applies otherwise, when only a user can have changed the labels.
	localRefreshInterval = time.Minute
	// refreshPauseFactor lengthens the interval after a slow refresh, so that a large backlog
	// takes only a small share of the database's time.
	refreshPauseFactor = 20
	// slowRefresh is the duration from which a refresh is too costly to repeat for each request.
	slowRefresh = 100 * time.Millisecond
	// deletionDelay is how long a deleted instance may take to return. Orthanc overwrites or
	// modifies an instance by deleting it and storing it again.
	deletionDelay = 500 * time.Millisecond
	// importChunk is the number of foreign labels that are looked up together.
	importChunk = 100
)

// suspicion is a reason to check whether an instance of the backlog still exists and is still unsent.
type suspicion struct {
	dueAt       time.Time
	deletedHere bool // This Orthanc has deleted the instance.
}

// InstanceDeleted handles Orthanc's report that it has deleted an instance. It does not block.
func (e *Engine) InstanceDeleted(id string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.backlog.byInstance[id]) > 0 {
		e.suspects[id] = suspicion{dueAt: time.Now().Add(deletionDelay), deletedHere: true}
	}
}

// applySharedWrites brings the labels and the metadata in line with the backlog.
func (e *Engine) applySharedWrites(ctx context.Context) error {
	for ctx.Err() == nil {
		e.mu.Lock()
		writes := e.backlog.writes
		e.mu.Unlock()
		if len(writes) == 0 {
			break
		}
		var err error
		if writes[0].label.instance != "" {
			err = e.writeLabel(writes[0].label)
		} else {
			err = e.writeGroupDetails(writes[0].group)
		}
		if err != nil {
			return err
		}
		e.mu.Lock()
		e.backlog.writes = e.backlog.writes[1:]
		e.mu.Unlock()
	}
	return nil
}

func (e *Engine) writeLabel(ref labelRef) error {
	e.mu.Lock()
	it, stale := e.backlog.find(ref), e.backlog.staleLabels[ref]
	missing := it != nil && !it.Labelled
	e.mu.Unlock()
	if !missing && !stale {
		return nil
	}
	method := http.MethodDelete
	if missing {
		method = http.MethodPut
	}
	err := e.client.call(method, "/instances/"+ref.instance+"/labels/"+ref.label, nil, nil)
	if err != nil && !errors.Is(err, ErrNotFound) {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case !missing:
		e.backlog.clearStaleLabel(ref)
	case err != nil:
		e.suspects[ref.instance] = suspicion{dueAt: time.Now().Add(deletionDelay), deletedHere: true}
	case e.backlog.contains(it):
		it.Labelled = true
		e.backlog.saveItem(it)
	}
	return nil
}

// refreshLabels compares the backlog with the labels in the database, which other Orthancs change.
func (e *Engine) refreshLabels(ctx context.Context) error {
	startedAt := time.Now()
	e.mu.Lock()
	// Before the journal is loaded, the labels of dropped instances would bring them back.
	due := e.caps.Labels && e.loaded && len(e.foreignLabels) == 0 && !startedAt.Before(e.refreshAt)
	due = due && (!e.stopping || e.refreshAt.IsZero()) // A stop has time only for a refresh that it awaits.
	e.mu.Unlock()
	if !due {
		return nil
	}
	var labels []string
	if err := e.client.get("/tools/labels", &labels); err != nil {
		return err
	}
	if err := e.takeOffers(ctx, labels); err != nil {
		return err
	}
	stored, err := e.findLabelled(labels)
	if err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	found := make(map[labelRef]bool, len(stored))
	for _, ref := range stored {
		found[ref] = true
		if e.backlog.isUnknown(ref) {
			e.foreignLabels = append(e.foreignLabels, ref)
		}
	}
	for _, g := range e.backlog.groups {
		label := g.label()
		for id, it := range g.items {
			if _, suspected := e.suspects[id]; it.Labelled && !found[labelRef{label, id}] && !suspected {
				e.suspects[id] = suspicion{}
			}
		}
	}
	interval := localRefreshInterval
	if e.caps.SharedDatabase {
		interval = sharedRefreshInterval
	}
	now := time.Now()
	took := now.Sub(startedAt)
	e.refreshAt, e.refreshRestUntil = now.Add(max(interval, refreshPauseFactor*took)), now
	if took > slowRefresh {
		e.refreshRestUntil = e.refreshAt
	}
	return nil
}

// findLabelled returns the instances that carry those of the labels that belong to the backlog.
func (e *Engine) findLabelled(labels []string) ([]labelRef, error) {
	var refs []labelRef
	for _, label := range labels {
		if !labelPattern.MatchString(label) {
			continue
		}
		ids, err := e.client.labelledInstances(label)
		if err != nil {
			return nil, err
		}
		for _, id := range ids {
			refs = append(refs, labelRef{label, id})
		}
	}
	return refs, nil
}

// importLabels adds the instances that other Orthancs have labelled to the backlog.
func (e *Engine) importLabels(ctx context.Context) error {
	for ctx.Err() == nil {
		e.mu.Lock()
		chunk := e.foreignLabels[:min(importChunk, len(e.foreignLabels))]
		e.mu.Unlock()
		if len(chunk) == 0 {
			break
		}
		if err := e.importLabelChunk(chunk); err != nil {
			return err
		}
		e.mu.Lock()
		e.foreignLabels = e.foreignLabels[len(chunk):]
		e.mu.Unlock()
	}
	return nil
}

// importLabelsOfJob imports a job's instances without waiting for the next refresh, if the labels
// of its first instance show that another Orthanc has failed to send them. The job can then confirm them.
func (e *Engine) importLabelsOfJob(j *job, labelsOfFirst []string) error {
	var refs []labelRef
	e.withLock(func() {
		for _, label := range labelsOfFirst {
			if !e.loaded || !e.caps.usesLeases() || !labelPattern.MatchString(label) {
				continue
			}
			for _, id := range j.Instances {
				if ref := (labelRef{label, id}); e.backlog.isUnknown(ref) {
					refs = append(refs, ref)
				}
			}
		}
	})
	return e.importLabelChunk(refs)
}

func (e *Engine) importLabelChunk(refs []labelRef) error {
	ids := make([]string, len(refs))
	for i, ref := range refs {
		ids[i] = ref.instance
	}
	instances, err := e.client.locateInstances(ids)
	if err != nil {
		return err
	}
	records := map[string]studyRecords{}
	for _, info := range instances {
		if records[info.study] == nil {
			if records[info.study], _, err = e.readStudyRecords(info.study); err != nil {
				return err
			}
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, ref := range refs {
		info := instances[ref.instance]
		if info != nil && slices.Contains(info.Labels, ref.label) && e.backlog.isUnknown(ref) {
			e.importLabelLocked(ref, info, records[info.study][ref.label])
		}
	}
	return nil
}

// importLabelLocked adds one labelled instance. The record is zero if the study has none.
func (e *Engine) importLabelLocked(ref labelRef, info *instanceInfo, record studyRecord) {
	match := labelPattern.FindStringSubmatch(ref.label)
	hold, hash := Hold(match[1]), match[2]
	if record.To.Hash != hash {
		to := e.servers.byHash[hash]
		to.Hash = hash
		record = studyRecord{groupDetails: groupDetails{To: to, NextAttemptAt: time.Now().Add(retryDelay)}}
	}
	g := e.backlog.ensureGroup(record.To, hold, info.study)
	if !g.owned {
		g.setDetails(record.groupDetails)
	}
	e.backlog.add(g, ref.instance, itemDetails{File: info.FileUUID, Labelled: true, MayBeStored: record.MayBeStored})
}

// verifySuspects checks the instances that may have been deleted, or settled by another Orthanc.
func (e *Engine) verifySuspects(ctx context.Context) error {
	var due []string
	e.withLock(func() {
		for id, reason := range e.suspects {
			// An instance that a job is sending may have been confirmed before it was deleted.
			if !time.Now().Before(reason.dueAt) && !slices.ContainsFunc(e.backlog.byInstance[id], e.isBeingSentLocked) {
				due = append(due, id)
			}
		}
	})
	return e.verifyInstances(ctx, due)
}

// verifyInstances updates the backlog with what Orthanc now says about instances.
func (e *Engine) verifyInstances(ctx context.Context, ids []string) error {
	var deleted []*item
	defer func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.markLostLocked(slices.DeleteFunc(deleted, func(it *item) bool { return !e.backlog.contains(it) }))
	}()
	for _, id := range ids {
		if ctx.Err() != nil {
			break
		}
		e.mu.Lock()
		reason := e.suspects[id]
		e.mu.Unlock()
		info, err := e.client.instance(id)
		if err != nil {
			return err
		}
		e.withLock(func() {
			if e.suspects[id] == reason { // Otherwise the instance was deleted during the call.
				delete(e.suspects, id)
			}
			for _, it := range slices.Clone(e.backlog.byInstance[id]) {
				if e.verifyItemLocked(it, info, reason.deletedHere) {
					deleted = append(deleted, it)
				}
			}
		})
	}
	return nil
}

// verifyItemLocked reports whether this Orthanc has to report the item as lost. Info is nil if the
// instance no longer exists.
func (e *Engine) verifyItemLocked(it *item, info *instanceInfo, deletedHere bool) (lost bool) {
	switch {
	case it.group.hold == holdLost:
	case info == nil && (it.group.owned || deletedHere):
		return true
	case info == nil:
		e.backlog.forget(it) // Its owner knows better whether it was confirmed first.
	case slices.Contains(info.Labels, it.group.label()):
		it.File = info.FileUUID
	case info.FileUUID != it.File, // Overwriting an instance removes its labels.
		!e.caps.SharedDatabase, // No other Orthanc can have removed the label, so a user has.
		!it.Labelled:
		e.backlog.saveGroup(it.group)
		e.backlog.add(it.group, it.instance, itemDetails{Job: it.Job, File: info.FileUUID, MayBeStored: it.MayBeStored && info.FileUUID == it.File})
	default:
		e.backlog.forget(it) // Another Orthanc has delivered, held or dropped it.
	}
	return false
}
