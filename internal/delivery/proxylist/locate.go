package proxylist

import (
	"cmp"
	"errors"
	"fmt"

	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
)

// Location says where Orthanc has the images of a record.
type Location struct {
	Study  string   // It is Orthanc's real id.
	Listed []string // These instances are those of the record.
	Others []string // These are the other instances of the study, if the record is incomplete.
	// Deleted counts the images of the record that Orthanc does not have.
	Deleted int
}

// Locator finds the images of records.
type Locator struct {
	Client orthanc.Client

	studiesByUID map[Hash][]string // It is nil until a study has to be searched for.
}

// FindStudy returns Orthanc's id of the study of a record. Orthanc need not have that study.
func (l *Locator) FindStudy(r Record) (string, error) {
	if r.StudyUID == 0 || r.OrthancID != "" {
		return r.shownStudy(), nil
	}
	if err := l.get(orthanc.StudyURI(r.Study), new(orthanc.Resource)); !errors.Is(err, orthanc.ErrNotFound) {
		return r.Study, err
	}
	err := l.readStudies()
	if studies := l.studiesByUID[r.StudyUID]; len(studies) == 1 { // Of several patients, any might be the wrong one.
		return studies[0], nil
	}
	return r.Study, err
}

// Locate returns a location without instances if Orthanc does not have the study.
func (l *Locator) Locate(r Record) (found Location, err error) {
	if found.Study, err = l.FindStudy(r); err != nil {
		return found, err
	}
	var series, instances []orthanc.Resource
	err = cmp.Or(l.get(orthanc.StudyURI(found.Study)+"/instances", &instances), l.get(orthanc.StudyURI(found.Study)+"/series", &series))
	if err != nil && !errors.Is(err, orthanc.ErrNotFound) {
		return found, err
	}
	seriesUIDs := map[string]string{}
	for _, s := range series {
		seriesUIDs[s.ID] = s.MainDicomTags.SeriesInstanceUID
	}
	var present []ImageKey
	for _, instance := range instances {
		if key := KeyOf(seriesUIDs[instance.ParentSeries], instance.MainDicomTags.SOPInstanceUID); r.Images.Has(key) {
			present = append(present, key)
			found.Listed = append(found.Listed, instance.ID)
		} else if r.IsIncomplete {
			found.Others = append(found.Others, instance.ID)
		}
	}
	found.Deleted = r.Images.Without(present).Len()
	return found, nil
}

// readStudies reads the UIDs of all studies once, because Orthanc cannot search for a hash.
func (l *Locator) readStudies() error {
	const pageSize = 200
	if l.studiesByUID != nil {
		return nil
	}
	studies := map[Hash][]string{}
	for offset := 0; ; {
		var page []orthanc.Resource
		if err := l.get(orthanc.StudyPageURI(offset, pageSize), &page); err != nil {
			return err
		}
		if len(page) == 0 {
			l.studiesByUID = studies
			return nil
		}
		for _, study := range page {
			hash := HashOf(study.MainDicomTags.StudyInstanceUID)
			studies[hash] = append(studies[hash], study.ID)
		}
		offset += len(page)
	}
}

func (l *Locator) get(route string, result any) error {
	if err := l.Client.Get(route, result); err != nil {
		return fmt.Errorf("read %s from Orthanc: %w", route, err)
	}
	return nil
}

// findOtherIDs returns Orthanc's ids of the unsent studies of an upload, by the uncertain ids that the proxy has derived.
// Only the plugin can ask for them. After an error, the readers of the list search for the study.
func (l *List) findOtherIDs(result upload.Result) map[string]string {
	if l.cfg.Engine == nil {
		return nil
	}
	others := map[string]string{}
	for image, outcome := range result.Images {
		if image.Study == "" { // A search without a UID would match every study.
			continue
		}
		if _, isAsked := others[image.Study]; isAsked || !image.Uncertain || outcome.IsConfirmed() && result.IsComplete {
			continue
		}
		others[image.Study] = ""
		ids, err := orthanc.NewClient(l.cfg.Orthanc).FindStudies(image.StudyUID, 2)
		if err == nil && len(ids) == 1 {
			others[image.Study] = ids[0]
		}
	}
	return others
}
