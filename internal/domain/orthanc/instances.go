package orthanc

import (
	"errors"
	"slices"
	"time"
)

// Instance describes an instance that Orthanc stores.
type Instance struct {
	FileUUID      string `json:"FileUuid"` // It changes when the instance is overwritten.
	FileSize      int64
	ParentSeries  string
	Labels        []string
	MainDicomTags struct{ SOPInstanceUID string }

	Study string `json:"-"` // Only LocateInstances sets it.
}

// Instance returns nil if Orthanc does not have the instance.
func (c Client) Instance(id string) (*Instance, error) {
	var info Instance
	err := c.Get(InstanceURI(id), &info)
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	return &info, err
}

// bulkFactor is how many images of a series Orthanc describes in about the time of one single lookup.
const bulkFactor = 10

// LocateInstances looks up instances and their studies. Deleted instances are not in the result.
func (c Client) LocateInstances(ids []string) (map[string]*Instance, error) {
	found := make(map[string]*Instance, len(ids))
	wanted := make(map[string]bool, len(ids))
	for _, id := range ids {
		wanted[id] = true
	}
	studyOfSeries := map[string]string{}
	for _, id := range ids {
		if found[id] != nil {
			continue
		}
		info, err := c.Instance(id)
		if err != nil {
			return nil, err
		}
		if info == nil {
			continue
		}
		delete(wanted, id)
		if studyOfSeries[info.ParentSeries] == "" {
			study, err := c.locateSeries(info.ParentSeries, wanted, found)
			if errors.Is(err, ErrNotFound) {
				continue
			}
			if err != nil {
				return nil, err
			}
			studyOfSeries[info.ParentSeries] = study
		}
		info.Study = studyOfSeries[info.ParentSeries]
		found[id] = info
	}
	return found, nil
}

// locateSeries returns the study of a series. If enough of its instances are wanted, it adds them to found
// with one call, because each single lookup gets slower as Orthanc's database grows.
func (c Client) locateSeries(id string, wanted map[string]bool, found map[string]*Instance) (study string, err error) {
	var series Resource
	if err := c.Get("/series/"+id, &series); err != nil {
		return "", err
	}
	size := len(series.Instances)
	wantedCount := len(slices.DeleteFunc(series.Instances, func(id string) bool { return !wanted[id] }))
	if wantedCount < 2 || wantedCount*bulkFactor < size {
		return series.ParentStudy, nil
	}
	var instances []struct {
		ID string
		Instance
	}
	if err := c.Get("/series/"+id+"/instances", &instances); err != nil {
		return "", err
	}
	for _, described := range instances {
		if info := described.Instance; wanted[described.ID] {
			info.Study = series.ParentStudy
			found[described.ID] = &info
		}
	}
	return series.ParentStudy, nil
}

// FirstExistingInstance returns the first of the instances that Orthanc still has, or a zero value.
func (c Client) FirstExistingInstance(ids []string) (Instance, error) {
	for _, id := range ids {
		info, err := c.Instance(id)
		if err != nil {
			return Instance{}, err
		}
		if info != nil {
			return *info, nil
		}
	}
	return Instance{}, nil
}

// InstanceLabels holds the labels of one instance.
type InstanceLabels struct {
	ID     string
	Labels []string
}

// LabelsInStudy returns the labels of each instance of a study, or nothing if the study has been deleted.
func (c Client) LabelsInStudy(study string) ([]InstanceLabels, error) {
	var instances []InstanceLabels
	err := c.Get(StudyURI(study)+"/instances", &instances)
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	return instances, err
}

// findPageSize is the number of resources that one search asks for.
const findPageSize = 10000

// LabelledInstances returns the instances that carry a label. The labels of their studies do not count.
func (c Client) LabelledInstances(label string) ([]string, error) {
	return c.findLabelled("Instance", label)
}

// LabelledStudies returns the studies that carry a label. The labels of their instances do not count.
func (c Client) LabelledStudies(label string) ([]string, error) {
	return c.findLabelled("Study", label)
}

// findLabelled pages until a page is empty, because Orthanc's LimitFindInstances and
// LimitFindResults can shorten any page.
func (c Client) findLabelled(level, label string) ([]string, error) {
	var all []string
	for {
		query := map[string]any{
			"Level": level, "Query": struct{}{}, "Labels": []string{label}, "Since": len(all), "Limit": findPageSize,
		}
		var page []string
		if err := c.Find(query, &page); err != nil || len(page) == 0 {
			return all, err
		}
		all = append(all, page...)
	}
}

// ExpandResource returns the instances of a resource of any level, split into those that Orthanc
// had received when a job was submitted and those that came later. If all came later, the dates
// say nothing about the job, for example because the study was stored again.
func (c Client) ExpandResource(id string, submittedAt time.Time) (meant, later []string, err error) {
	type resource struct {
		ID, Type string
		Metadata struct{ ReceptionDate string }
	}
	var found []resource
	if err := c.BulkContent(map[string]any{"Resources": []string{id}, "Short": true}, &found); err != nil || len(found) == 0 {
		return nil, nil, err
	}
	if found[0].Type == "Instance" {
		return []string{id}, nil, nil
	}
	query := map[string]any{"Resources": []string{id}, "Level": "Instance", "Metadata": true, "Short": true}
	if err := c.BulkContent(query, &found); err != nil && !errors.Is(err, ErrNotFound) {
		return nil, nil, err
	}
	for _, instance := range found {
		if ParseTime(instance.Metadata.ReceptionDate).After(submittedAt) {
			later = append(later, instance.ID)
		} else {
			meant = append(meant, instance.ID)
		}
	}
	if len(meant) == 0 {
		return later, nil, nil
	}
	return meant, later, nil
}
