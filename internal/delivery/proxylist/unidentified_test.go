package proxylist

import (
	"testing"

	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
)

func TestList_NamesNoStudyForAnUnidentifiedImageAndClearsNothingWithIt(t *testing.T) {
	withSite(t, func(s *site) {
		s.upload(attempt{isBrokenOff: true}, ".1")
		s.want("pacs unchecked")
		s.upload(stored, ".1")
		s.want("pacs unchecked")
	})
}

func TestDeliveredStudies_LeavesOutAnUnidentifiedImage(t *testing.T) {
	result := upload.Result{Images: map[dicomweb.Image]upload.Outcome{{UID: "1.2", Uncertain: true}: upload.OutcomeStored}}
	if studies := deliveredStudies(result); len(studies) > 0 {
		t.Errorf("an unchecked entry would note the studies %+v", studies)
	}
}
