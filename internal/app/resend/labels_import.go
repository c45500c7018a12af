package resend

import (
	"context"
	"slices"
	"time"

	"orthanc-oauth/internal/app/resend/orthanc"
)

// importLabels adds the instances that other Orthancs have labelled to the backlog.
func (l *labelSync) importLabels(ctx context.Context) error {
	for ctx.Err() == nil {
		l.mu.Lock()
		chunk := l.foreign[:min(importChunk, len(l.foreign))]
		l.mu.Unlock()
		if len(chunk) == 0 {
			break
		}
		if err := l.importLabelChunk(chunk, l.holdsForeign); err != nil {
			return err
		}
		l.mu.Lock()
		l.foreign = l.foreign[len(chunk):]
		l.mu.Unlock()
	}
	return nil
}

// importLabelsOfJob imports a job's instances without waiting for the next refresh, if the labels
// of its first instance show that another Orthanc has failed to send them. The job can then confirm them.
func (l *labelSync) importLabelsOfJob(j *job) error {
	if j.Resend || j.restored || !l.capabilities().usesLeases() {
		return nil
	}
	first, err := l.client.FirstExistingInstance(j.Instances)
	if err != nil {
		return err
	}
	var refs []labelRef
	l.withLock(func() {
		for _, label := range first.Labels {
			if !l.loaded || !labelPattern.MatchString(label) {
				continue
			}
			for _, id := range j.Instances {
				if ref := (labelRef{label, id}); l.backlog.isUnknown(ref) {
					refs = append(refs, ref)
				}
			}
		}
	})
	return l.importLabelChunk(refs, false)
}

// importLabelsOfGroup imports the labels that other Orthancs have added to a group, without waiting for the next
// refresh, and returns them.
func (l *labelSync) importLabelsOfGroup(key groupKey) (refs []labelRef, err error) {
	instances, err := l.client.LabelsInStudy(key.study)
	if err != nil {
		return nil, err
	}
	l.withLock(func() {
		for _, instance := range instances {
			if ref := (labelRef{key.label(), instance.ID}); slices.Contains(instance.Labels, ref.label) && l.backlog.isUnknown(ref) {
				refs = append(refs, ref)
			}
		}
	})
	return refs, l.importLabelChunk(refs, false)
}

// importLabelChunk adds labelled instances. With hold, they are not sent without a decision, because
// they may have been dropped in the time that the database has lost.
func (l *labelSync) importLabelChunk(refs []labelRef, hold bool) error {
	ids := make([]string, len(refs))
	for i, ref := range refs {
		ids[i] = ref.instance
	}
	instances, err := l.client.LocateInstances(ids)
	if err != nil {
		return err
	}
	records := map[string]studyRecords{}
	for _, info := range instances {
		if records[info.Study] == nil {
			if records[info.Study], err = l.metadata.store.Read(info.Study); err != nil {
				return err
			}
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	var imported []*item
	for _, ref := range refs {
		info := instances[ref.instance]
		if info != nil && slices.Contains(info.Labels, ref.label) && l.backlog.isUnknown(ref) {
			imported = append(imported, l.importLabelLocked(ref, info, records[info.Study][ref.label]))
		}
	}
	if len(imported) > 0 && l.caps.usesLeases() {
		l.journal.RequestCheckpoint() // The Orthanc that wrote the labels may not survive a failover.
	}
	if hold {
		l.holdRewoundLocked(imported)
	}
	return nil
}

// importLabelLocked adds one labelled instance. The record is zero if the study has none.
func (l *labelSync) importLabelLocked(ref labelRef, info *orthanc.Instance, record studyRecord) *item {
	match := labelPattern.FindStringSubmatch(ref.label)
	hold, hash := Hold(match[1]), match[2]
	if record.To.Hash != hash {
		to := l.servers.byHash[hash]
		to.Hash = hash
		record = studyRecord{}
		record.To = to
		record.NextAt = time.Now().Add(retryDelay)
	}
	g := l.backlog.ensureGroup(record.To, hold, info.Study)
	if !g.owned {
		g.setDetails(record.storedGroup)
	}
	return l.backlog.add(g, ref.instance, itemDetails{File: info.FileUUID, Labelled: true, MayBeStored: record.MayBeStored})
}
