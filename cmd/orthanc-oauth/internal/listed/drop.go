package listed

import (
	"context"
	"fmt"
	"slices"

	"orthanc-oauth/cmd/orthanc-oauth/internal/action"
	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/droprecord"
)

// WithDropRecords makes a drop at a sidecar also record its images in Orthanc, as the plugin does by itself. The drop
// does not depend on that, so a failure only adds a note.
func WithDropRecords(drop apiclient.Request[action.Result], selection admin.UnsentSelection) apiclient.Request[action.Result] {
	return func(ctx context.Context, c *apiclient.Client, instance string) action.Result {
		if !c.MayBeForSidecar() {
			return drop(ctx, c, instance)
		}
		s, entries, err := readEntries(ctx, c, instance, selection)
		result := drop(ctx, c, instance)
		if !result.OK || result.Studies == 0 {
			return result
		}
		if err == nil && s.isSidecar {
			err = s.recordDrops(ctx, entries)
		}
		if err != nil {
			result.Summary += fmt.Sprintf("; the drop is not recorded in Orthanc, so verify calls these images missing, and send offers them (%v)", err)
		}
		return result
	}
}

func (s *site) recordDrops(ctx context.Context, entries []*entry) (lastErr error) {
	if err := s.connect(ctx); err != nil {
		return err
	}
	for _, e := range entries {
		names, err := s.namesInOrthanc(e)
		if err != nil {
			lastErr = err
			continue
		}
		found, err := s.locator.Locate(e.record)
		if err == nil && len(found.Listed)+len(found.Others) == 0 {
			lastErr = fmt.Errorf("the Orthanc at %s does not have a dropped study, which matters only if another Orthanc has sent it", s.orthanc.BaseURL)
		}
		for _, name := range names {
			if err == nil {
				err = droprecord.Add(s.locator.API, found.Study, name, slices.Concat(found.Listed, found.Others))
			}
		}
		if err != nil {
			return err
		}
	}
	return lastErr
}
