package proxylist

import (
	"context"
	"maps"
	"slices"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
)

// moveBatch is how many entries share one write of each journal.
const moveBatch = 50

// moveToEngine hands the entries over after the DICOMweb plugin has been upgraded. An entry leaves this list only once
// the engine has stored it. Nothing else changes the entries meanwhile, because the list is not in use.
func (l *List) moveToEngine(ctx context.Context) error {
	l.mu.Lock()
	entries := slices.Collect(maps.Values(l.entries))
	l.mu.Unlock()
	if len(entries) == 0 {
		return nil
	}
	l.cfg.Engine.AwaitLoaded(ctx)
	locator := Locator{Client: orthanc.Client{Transport: l.cfg.Orthanc}}
	for batch := range slices.Chunk(entries, moveBatch) {
		var moving []resend.ProxyEntry
		for _, e := range batch {
			if ctx.Err() != nil {
				return nil
			}
			located, err := locateForEngine(&locator, e.Record)
			if err != nil {
				return err
			}
			moving = append(moving, located...)
		}
		if err := l.cfg.Engine.Import(moving); err != nil {
			return err
		}
		l.mu.Lock()
		for _, e := range batch {
			l.removeLocked(e, upload.FateUnsent)
		}
		l.mu.Unlock()
		if err := l.flush(); err != nil {
			return err
		}
	}
	l.cfg.Log.Info("moved the unsent studies from before the DICOMweb plugin was upgraded", "studies", len(entries))
	return nil
}

// locateForEngine returns a second entry for the images of a rejected study that have only failed, because a drop must
// not give these up.
func locateForEngine(locator *Locator, r Record) ([]resend.ProxyEntry, error) {
	entry := resend.ProxyEntry{To: r.To, Hold: r.Hold, Cause: r.Cause, Since: r.Since}
	if r.Study == "" {
		return []resend.ProxyEntry{entry}, nil
	}
	found, err := locator.Locate(r)
	entry.Study = found.Study
	entry.Listed = found.Listed
	entry.Others = found.Others
	entry.HasDeleted = found.Deleted > 0 || len(found.Listed)+len(found.Others) == 0
	r.Images = r.withoutRejected().Images
	if err != nil || r.Images.Len() == 0 {
		return []resend.ProxyEntry{entry}, err
	}
	failed, err := locator.Locate(r)
	entry.Listed = slices.DeleteFunc(entry.Listed, func(id string) bool { return slices.Contains(failed.Listed, id) })
	waiting := resend.ProxyEntry{To: r.To, Study: found.Study, Cause: cause.Text("an earlier upload has failed"), Since: r.Since, Listed: failed.Listed}
	return []resend.ProxyEntry{entry, waiting}, err
}
