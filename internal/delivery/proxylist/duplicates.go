package proxylist

import (
	"slices"

	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/domain/upload"
)

// findDoubtfulDuplicates returns the images that the archive has called duplicates, although it may have kept another
// image with their UID, as after a corrected patient ID. Only the plugin can ask Orthanc for those.
func (l *List) findDoubtfulDuplicates(hash string, result upload.Result) map[dicomweb.Image]bool {
	if len(result.Duplicates) == 0 || l.cfg.Engine == nil {
		return nil
	}
	uids := map[string]string{}
	for image := range result.Images {
		if result.Duplicates[image.UID] > 0 && !image.Uncertain { // An uncertain ID would look like another image.
			uids[image.ID] = image.UID
		}
	}
	shared, err := orthanc.NewClient(l.cfg.Orthanc).FindSharedUIDs(uids)
	if err != nil {
		shared = uids
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	doubtful := map[dicomweb.Image]bool{}
	for image := range result.Images {
		// Deleting the other image from Orthanc does not change which of the two the archive has kept.
		wasDoubtful := slices.ContainsFunc(l.byStudy[studyKey{hash, image.Study}], func(e *entry) bool { return e.SharesUID && e.Images.Has(KeyOf(image.SeriesUID, image.UID)) })
		if result.Duplicates[image.UID] > 0 && (shared[image.ID] != "" || wasDoubtful) {
			doubtful[image] = true
		}
	}
	return doubtful
}
