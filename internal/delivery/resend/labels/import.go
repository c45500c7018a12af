package labels

import (
	"context"
	"slices"

	"orthanc-oauth/internal/delivery/resend/backlog"
)

// ImportLabels adds the instances that other Orthancs have labelled to the backlog.
func (l *Sync) ImportLabels(ctx context.Context) error {
	for ctx.Err() == nil {
		chunk := l.rt.WithLockValue(func() []backlog.LabelRef { return l.foreign[:min(importChunk, len(l.foreign))] })
		if len(chunk) == 0 {
			break
		}
		if err := l.ImportLabelChunk(chunk, l.holdsForeign); err != nil {
			return err
		}
		l.rt.WithLock(func() { l.foreign = l.foreign[len(chunk):] })
	}
	return nil
}

// ImportLabelsOfJob imports a job's instances without waiting for the next refresh, if the labels
// of its first instance show that another Orthanc has failed to send them. The job can then confirm them.
func (l *Sync) ImportLabelsOfJob(instances []string) error {
	if !l.rt.Capabilities().UsesLeases() {
		return nil
	}
	first, err := l.rt.Client.FirstExistingInstance(instances)
	if err != nil {
		return err
	}
	var refs []backlog.LabelRef
	l.rt.WithLock(func() {
		for _, label := range first.Labels {
			if !l.rt.IsLoadedLocked() || !backlog.IsLabel(label) {
				continue
			}
			for _, id := range instances {
				if ref := (backlog.LabelRef{Label: label, Instance: id}); l.backlog.IsUnknown(ref) {
					refs = append(refs, ref)
				}
			}
		}
	})
	return l.ImportLabelChunk(refs, false)
}

// ImportLabelsOfGroup imports the labels that other Orthancs have added to a group, without waiting for the next
// refresh, and returns them.
func (l *Sync) ImportLabelsOfGroup(key backlog.Key) (refs []backlog.LabelRef, err error) {
	instances, err := l.rt.Client.LabelsInStudy(key.Study)
	if err != nil {
		return nil, err
	}
	l.rt.WithLock(func() {
		for _, instance := range instances {
			if ref := (backlog.LabelRef{Label: key.Label(), Instance: instance.ID}); slices.Contains(instance.Labels, ref.Label) && l.backlog.IsUnknown(ref) {
				refs = append(refs, ref)
			}
		}
	})
	return refs, l.ImportLabelChunk(refs, false)
}

// ImportLabelChunk adds labelled instances. With hold, they are not sent without a decision, because
// they may have been dropped in the time that the database has lost.
func (l *Sync) ImportLabelChunk(refs []backlog.LabelRef, hold bool) error {
	ids := make([]string, len(refs))
	for i, ref := range refs {
		ids[i] = ref.Instance
	}
	instances, err := l.rt.Client.LocateInstances(ids)
	if err != nil {
		return err
	}
	records := map[string]studyRecords{}
	for _, info := range instances {
		if records[info.Study] == nil {
			if records[info.Study], err = l.leases.store.Read(info.Study); err != nil {
				return err
			}
		}
	}
	l.rt.Lock()
	defer l.rt.Unlock()
	describe := func(study, label string) backlog.SharedGroup { return records[study][label].SharedGroup }
	l.backlog.Import(refs, instances, describe, hold)
	return nil
}
