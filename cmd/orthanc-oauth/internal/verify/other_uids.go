package verify

import "slices"

// This file recognizes the images that the archive has under other UIDs, as after lossy compression. Sending such
// an image again would add a copy. An archive may change the UIDs of images, but not those of a report, so each
// series is judged by itself.

// otherUIDsError is ErrOtherUIDs for a number of images, while the study's other images have been checked.
type otherUIDsError struct{ images int }

func (otherUIDsError) Error() string { return ErrOtherUIDs.Error() }

func (otherUIDsError) Unwrap() error { return ErrOtherUIDs }

// seriesCounts compares one series in Orthanc with the archive's listing of it.
type seriesCounts struct {
	listed, unlisted int // These count Orthanc's images.
	foreign          int // The archive lists this many images that Orthanc does not have.
}

// mayHaveOtherUIDs reports whether the foreign images may be some of the unlisted ones.
func (c seriesCounts) mayHaveOtherUIDs() bool {
	return c.foreign > 0 && (c.listed == 0 || c.foreign == c.unlisted)
}

// countBySeries returns a function with the counts for an image's series. If the archive does not report
// series, the whole study counts as one.
func (l *listing) countBySeries(images []Image) func(Image) seriesCounts {
	isInOrthanc := map[string]bool{}
	for _, i := range images {
		isInOrthanc[i.uid] = true
	}
	foreign := map[string]int{}
	for key := range l.images {
		if !isInOrthanc[key.uid] {
			foreign[key.seriesUID]++
		}
	}
	seriesOf := func(i Image) string {
		if foreign[""] > 0 {
			return ""
		}
		return i.seriesUID
	}
	counts := map[string]seriesCounts{}
	for _, i := range images {
		c := counts[seriesOf(i)]
		c.foreign = foreign[seriesOf(i)]
		if l.has(i) {
			c.listed++
		} else {
			c.unlisted++
		}
		counts[seriesOf(i)] = c
	}
	return func(i Image) seriesCounts { return counts[seriesOf(i)] }
}

// findMissing returns those wanted images of a study that are neither listed, nor may be listed under other UIDs.
// If there are any of the latter, it also returns an otherUIDsError.
func (l *listing) findMissing(images, wanted []Image) ([]Image, error) {
	countsOf := l.countBySeries(images)
	unlisted := l.unlisted(wanted)
	missing := slices.DeleteFunc(unlisted, func(i Image) bool { return countsOf(i).mayHaveOtherUIDs() })
	if len(missing) < len(unlisted) {
		return missing, otherUIDsError{len(unlisted) - len(missing)}
	}
	return missing, nil
}

// hasReplacementForEach reports whether images are unlisted, and the archive has a foreign one for each of them.
func (l *listing) hasReplacementForEach(images []Image) bool {
	countsOf := l.countBySeries(images)
	unlisted := l.unlisted(images)
	return len(unlisted) > 0 && !slices.ContainsFunc(unlisted, func(i Image) bool { return countsOf(i).foreign < countsOf(i).unlisted })
}
