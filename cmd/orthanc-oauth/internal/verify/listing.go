package verify

import "slices"

// imageKey identifies an image within a study, as in Orthanc. The series is empty if the archive
// does not report it.
type imageKey struct{ seriesUID, uid string }

// listing holds the images of one study that the archive has listed so far.
type listing struct {
	images map[imageKey]bool
	// isCut says that a list has ended without proof that it had no further entries.
	isCut bool
	// emptySeries has the series for which the archive has listed nothing.
	emptySeries map[string]bool
}

func newListing() *listing {
	return &listing{images: map[imageKey]bool{}, emptySeries: map[string]bool{}}
}

// add adds the results of a query in s, and reports whether any of them was new.
func (l *listing) add(s scope, matches []match) (hasNew bool, err error) {
	before := len(l.images)
	for _, m := range matches {
		key := imageKey{m.SeriesUID.text(), m.ImageUID.text()}
		if key.uid == "" {
			return false, errMatchLacksUID
		}
		if key.seriesUID == "" {
			key.seriesUID = s.seriesUID
		}
		l.images[key] = true
	}
	return len(l.images) > before, nil
}

func (l *listing) has(i Image) bool {
	return l.images[imageKey{i.seriesUID, i.uid}] || l.images[imageKey{uid: i.uid}]
}

func (l *listing) unlisted(images []Image) []Image {
	return slices.DeleteFunc(slices.Clone(images), l.has)
}

func (l *listing) hasAll(images []Image) bool {
	return !slices.ContainsFunc(images, func(i Image) bool { return !l.has(i) })
}
