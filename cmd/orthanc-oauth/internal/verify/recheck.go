package verify

import (
	"context"
	"fmt"
	"slices"
)

// This file keeps the findings of CompareForSending up to date while their studies are sent. Each method
// changes the findings, but not the report. It returns an error if the comparison must end.

// Recheck compares the studies with the archive again.
func (c *Comparison) Recheck(ctx context.Context, findings []*Finding) error {
	return c.updateEach(ctx, findings, c.checkStudy)
}

// RecheckDrops finds the studies that were dropped or deleted since their comparison. It does not ask the archive.
func (c *Comparison) RecheckDrops(ctx context.Context, findings []*Finding) error {
	return c.updateEach(ctx, findings, func(ctx context.Context, f *Finding) error {
		meta, err := c.orthanc.metadata(ctx, f.ID)
		if err != nil {
			return c.explainReadError(ctx, f, err)
		}
		f.setAbsent(f.Missing, c.droppedIn(f, meta))
		return nil
	})
}

// RecheckSent asks the archive for the missing images with IsSent, and removes those that it lists.
func (c *Comparison) RecheckSent(ctx context.Context, findings []*Finding) error {
	return c.updateEach(ctx, findings, func(ctx context.Context, f *Finding) error {
		sent := slices.DeleteFunc(slices.Clone(f.Missing), func(i Image) bool { return !i.IsSent })
		unlisted, err := c.archive.findUnlisted(ctx, f.uid, f.images, sent)
		if err != nil {
			return err
		}
		isUnlisted := map[string]bool{}
		for _, i := range unlisted {
			isUnlisted[i.ID] = true
		}
		absent := slices.DeleteFunc(f.Missing, func(i Image) bool { return i.IsSent && !isUnlisted[i.ID] })
		f.setAbsent(absent, func(string) bool { return false })
		return nil
	})
}

// RecheckServer fails if the server's name no longer stands for the archive that was compared.
func (c *Comparison) RecheckServer(ctx context.Context) error {
	current, err := c.findServer(ctx)
	if err == nil && current.url != c.server.url {
		err = fmt.Errorf("stopped, because the Url of the server %q has changed to %s", c.cfg.Server, current.url)
	}
	return err
}

// updateEach is like checkEach. Its error includes the last failure, which no report shows.
func (c *Comparison) updateEach(ctx context.Context, findings []*Finding, check func(context.Context, *Finding) error) error {
	var lastFailure error
	err := c.checkEach(ctx, findings, check, func(f *Finding) {
		if f.Err != nil {
			lastFailure = f.Err
		}
	})
	if err != nil && lastFailure != nil {
		return fmt.Errorf("%w: %w", err, lastFailure)
	}
	return err
}
