package verify

import (
	"context"
	"slices"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
)

// This file makes findings of studies that a job was meant to send. Such a study needs no selection, and it is
// sent even if it is still arriving, or is of another kind than the others.

// Choice names a study whose upload has failed.
type Choice struct {
	Study string // This is Orthanc's ID.
	// IsUnsent reports whether the archive has not confirmed an image. Such an image is missing even if the
	// archive lists it, because that may be an earlier version.
	IsUnsent func(uid string) bool
	// IsIncomplete says that other images of the study are missing too, unless the archive lists them.
	IsIncomplete bool
	// IgnoresDrops says that an operator wants the study sent although it was dropped.
	IgnoresDrops bool
}

// CompareChosen returns a comparison with one finding for each choice, in their order. It asks the archive only
// for the incomplete ones. If it returns an error, some findings may still be usable.
func CompareChosen(ctx context.Context, cfg Config, choices []Choice) (*Comparison, error) {
	c := &Comparison{Report: &Report{Server: cfg.Server}, cfg: cfg, isForSending: true, orthanc: orthanc{cfg.Orthanc}}
	for i, choice := range choices {
		c.Findings = append(c.Findings, &Finding{ID: choice.Study, State: Unchecked, choice: &choices[i]})
	}
	if err := c.findArchive(ctx); err != nil {
		return c, err
	}
	return c, c.checkSelectedStudies(ctx)
}

// checkChosenStudy replaces checkStudy for a finding that has a choice.
func (c *Comparison) checkChosenStudy(ctx context.Context, f *Finding) error {
	s, err := c.orthanc.study(ctx, f.ID)
	if err != nil {
		return c.explainReadError(ctx, f, err)
	}
	f.uid = s.MainDicomTags.StudyInstanceUID
	f.AccessionNumber = s.MainDicomTags.AccessionNumber
	f.Date = s.date()
	var versions []string
	query := map[string]any{"Level": "Study", "Query": map[string]string{"StudyInstanceUID": f.uid}, "Limit": 2}
	if err := c.orthanc.rest.Post(ctx, "/tools/find", query, &versions); err != nil {
		return c.explainReadError(ctx, f, err)
	}
	f.HasOtherPatient = len(versions) > 1
	meta, err := c.orthanc.metadata(ctx, f.ID)
	if err == nil {
		f.images, f.Modalities, err = c.orthanc.images(ctx, f.ID)
	}
	if err != nil {
		return c.explainReadError(ctx, f, err)
	}
	var absent, others []Image
	for _, i := range f.images {
		if f.choice.IsUnsent(i.uid) {
			absent = append(absent, i)
		} else if f.choice.IsIncomplete {
			others = append(others, i)
		}
	}
	if len(others) > 0 {
		patients, count, err := c.archive.findStudy(ctx, f.uid)
		if err == nil && len(patients) > 0 {
			others, err = c.archive.findMissingImages(ctx, f.uid, f.images, others, count)
		}
		if err != nil {
			return err
		}
	}
	f.ComparedAt = time.Now()
	f.DroppedImageIDs = nil
	f.setAbsent(slices.Concat(absent, others), c.droppedIn(f, meta))
	return nil
}

// UID returns the image's SOP Instance UID.
func (i Image) UID() string { return i.uid }

// RemoveArrived takes images out of Missing whose arrival the caller has learned in another way.
func (f *Finding) RemoveArrived(hasArrived func(Image) bool) {
	if slices.ContainsFunc(f.Missing, hasArrived) {
		f.setAbsent(slices.DeleteFunc(f.Missing, hasArrived), func(string) bool { return false })
	}
}

// ServerURLs returns the Url of each of Orthanc's DICOMweb servers, by name.
func ServerURLs(ctx context.Context, api orthancrest.API) (map[string]string, error) {
	c := &Comparison{cfg: Config{Orthanc: api}, orthanc: orthanc{api}}
	if err := c.checkOrthanc(ctx); err != nil {
		return nil, err
	}
	root, _ := c.orthanc.dicomWebRoot(ctx) // Without the plugin, the next call fails.
	servers, err := c.orthanc.servers(ctx, root)
	urls := map[string]string{}
	for name, s := range servers {
		urls[name] = s.url
	}
	return urls, err
}
