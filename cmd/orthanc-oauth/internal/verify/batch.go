package verify

import (
	"context"
	"slices"
	"strings"

	"orthanc-oauth/internal/domain/orthanc"
)

// This file reads many studies with a few requests. On SQLite, a request for a single study costs Orthanc 1.12 more
// as its database grows, but a search by UID does not.
//
// Orthanc's LimitFindResults cuts a search silently, and a user may lack the permission for one. Each parent names
// its children, so an incomplete study is noticed. It is then read singly, which also reports any error.

const (
	batchStudies = 100
	// batchImages bounds one response to about 3 MB, because Orthanc builds it in memory, and stores nothing meanwhile.
	batchImages = 5000
)

// snapshot is what Orthanc had of one study at one time.
type snapshot struct {
	study
	meta       metadata
	modalities []string
	// images have only their ID and their series, unless the snapshot was read with their details.
	images []Image
}

// readBatch returns the snapshots of those studies that it could read completely, by ID. It reads the studies
// themselves last, so that a stable one has no image that has just arrived.
func (o orthancReader) readBatch(ctx context.Context, findings []*Finding, withDetails bool) map[string]*snapshot {
	o.readUIDs(ctx, findings)
	findings = slices.DeleteFunc(slices.Clone(findings), func(f *Finding) bool { return !queryableUID.MatchString(f.uid) })
	if len(findings) == 0 {
		return nil
	}
	series := map[string]orthanc.Resource{}
	imageCounts := map[string]int{}
	err := findByStudy(ctx, o, "Series", findings, []string{"MainDicomTags", "Children", "Parent"}, func(r orthanc.Resource) {
		series[r.ID] = r
		imageCounts[r.ParentStudy] += len(r.Instances)
	})
	if err != nil {
		return nil
	}
	var details map[string]orthanc.Resource
	if withDetails {
		details = o.findImages(ctx, findings, imageCounts)
	}
	snapshots := map[string]*snapshot{}
	for _, s := range o.findStudies(ctx, findings) {
		if complete := assemble(s, series, details); complete != nil && o.addNamedDropRecord(ctx, s.ID, s.Metadata) == nil {
			snapshots[s.ID] = complete
		}
	}
	return snapshots
}

// findImages returns the images of the studies by ID. It leaves out a study that is too large for a batch.
func (o orthancReader) findImages(ctx context.Context, findings []*Finding, imageCounts map[string]int) map[string]orthanc.Resource {
	images := map[string]orthanc.Resource{}
	for len(findings) > 0 {
		end := 0
		for total := 0; end < len(findings) && total+imageCounts[findings[end].ID] <= batchImages; end++ {
			total += imageCounts[findings[end].ID]
		}
		if end > 0 && findByStudy(ctx, o, "Instance", findings[:end], nil, func(r orthanc.Resource) { images[r.ID] = r }) != nil {
			break
		}
		findings = findings[max(end, 1):]
	}
	return images
}

// studyWithContent is a study with the parts that the list of all studies does not keep.
type studyWithContent struct {
	study
	Series   []string
	Metadata metadata
}

// findStudies returns the studies with their metadata. Before 1.12.5, a search does not return metadata.
func (o orthancReader) findStudies(ctx context.Context, findings []*Finding) (studies []studyWithContent) {
	add := func(s studyWithContent) { studies = append(studies, s) }
	content := []string{"MainDicomTags", "Children", "Labels", "IsStable", "Metadata"}
	if findByStudy(ctx, o, "Study", findings, content, add) != nil || len(studies) == 0 || studies[0].Metadata != nil {
		return studies
	}
	var ids []string
	for _, f := range findings {
		ids = append(ids, f.ID)
	}
	studies = nil
	_ = o.rest.With(ctx).BulkContent(map[string]any{"Resources": ids, "Metadata": true}, orthanc.Each(add))
	return studies
}

// findByStudy visits the resources of one level that belong to the studies. Without content, they are expanded as usual.
func findByStudy[T any](ctx context.Context, o orthancReader, level string, findings []*Finding, content []string, visit func(T)) error {
	var uids []string
	for _, f := range findings {
		uids = append(uids, f.uid)
	}
	request := map[string]any{"Level": level, "Expand": true, "Query": map[string]string{"StudyInstanceUID": strings.Join(uids, `\`)}}
	if content != nil {
		request["ResponseContent"] = content
	}
	return o.rest.With(ctx).Find(request, orthanc.Each(visit))
}

// assemble returns nil unless every part of the study is there. If details is nil, none are wanted.
func assemble(s studyWithContent, series, details map[string]orthanc.Resource) *snapshot {
	if s.Metadata == nil || len(s.Series) == 0 {
		return nil
	}
	result := &snapshot{study: s.study, meta: s.Metadata}
	result.LastUpdate = s.Metadata["LastUpdate"]
	for _, id := range s.Series {
		parent := series[id]
		if len(parent.Instances) == 0 {
			return nil
		}
		result.modalities = append(result.modalities, parent.MainDicomTags.Modality)
		for _, id := range parent.Instances {
			r, isFound := details[id]
			if !isFound && details != nil {
				return nil
			}
			result.images = append(result.images, Image{ID: id, Size: r.FileSize, uid: r.MainDicomTags.SOPInstanceUID, seriesUID: parent.MainDicomTags.SeriesInstanceUID})
		}
	}
	slices.Sort(result.modalities)
	result.modalities = slices.Compact(result.modalities)
	return result
}

// readSingly reads one study, in the same order as readBatch.
func (o orthancReader) readSingly(ctx context.Context, id string) (*snapshot, error) {
	images, modalities, err := o.images(ctx, id)
	if err != nil {
		return nil, err
	}
	s := &snapshot{images: images}
	if s.meta, err = o.metadata(ctx, id); err != nil {
		return nil, err
	}
	s.study, err = o.study(ctx, id)
	s.modalities = modalities
	return s, err
}
