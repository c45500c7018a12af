package listed

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"orthanc-oauth/cmd/orthanc-oauth/internal/action"
	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/droprecord"
)

// WithDropRecords makes a drop at a sidecar first record its images in Orthanc, as the plugin does by itself. If that
// fails, the studies stay listed unless isForced is set. The record could not be made later, and send and forward.lua
// would deliver a study that was meant to be withheld.
func WithDropRecords(drop apiclient.Request[action.Result], selection admin.UnsentSelection, isForced bool) apiclient.Request[action.Result] {
	return func(ctx context.Context, c *apiclient.Client, instance string) action.Result {
		if !c.MayBeForSidecar() {
			return drop(ctx, c, instance)
		}
		var skipped error
		s, entries, err := readEntries(ctx, c, instance, selection)
		if err == nil && s.isSidecar && len(entries) > 0 {
			if skipped, err = s.recordDrops(ctx, entries); err != nil && !isForced {
				return action.Result{URL: instance, Error: fmt.Sprintf("nothing was dropped, because the drop cannot be recorded in Orthanc: %v; "+
					"with --force, the studies are dropped anyway, but send and forward.lua can still deliver them", err)}
			}
		}
		result := drop(ctx, c, instance)
		if cause := cmp.Or(err, skipped); cause != nil && result.OK && result.Studies > 0 {
			result.Summary += fmt.Sprintf("; the drop is not recorded in Orthanc, so verify calls these images missing, and send offers them (%v)", cause)
		}
		return result
	}
}

// recordDrops returns as skipped why an entry needs no record in this Orthanc, which cannot send its study.
func (s *site) recordDrops(ctx context.Context, entries []*entry) (skipped, err error) {
	if err := s.connect(ctx); err != nil {
		return nil, err
	}
	for _, e := range entries {
		names, err := s.namesInOrthanc(e)
		if err != nil {
			skipped = err
			continue
		}
		found, err := s.locator.Locate(e.record)
		if err == nil && len(found.Listed)+len(found.Others) == 0 {
			skipped = fmt.Errorf("the Orthanc at %s does not have a dropped study, which matters only if another Orthanc has sent it", s.orthanc.BaseURL)
		}
		for _, name := range names {
			if err == nil {
				err = droprecord.Add(s.locator.API, found.Study, name, slices.Concat(found.Listed, found.Others))
			}
		}
		if err != nil {
			return nil, err
		}
	}
	return skipped, nil
}
