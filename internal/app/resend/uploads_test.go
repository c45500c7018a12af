package resend

import (
	"slices"
	"testing"

	"orthanc-oauth/internal/app/dicomweb"
	"orthanc-oauth/internal/app/resend/upload"
)

func TestUploadLog_SparesAJobTheUploadsOfOtherImages(t *testing.T) {
	to := newDestination("pacs", pacsURL)
	log := newUploadLog(newState(Config{}))
	for boundary, first := range map[string]dicomweb.Image{
		"own":       {ID: "a.1"},
		"resumed":   {ID: "a.2"},
		"removed":   {ID: "a.2"},
		"uncertain": {ID: "c.1", Uncertain: true},
		"other":     {ID: "b.1"},
	} {
		log.beginLocked(to, upload.Request{Boundary: boundary, First: first})
	}
	log.removeLocked("removed")
	log.removeLocked("removed")

	for _, test := range []struct {
		name string
		job  jobDetails
		want []string
	}{
		{"known instances", jobDetails{To: to, Instances: []string{"a.1", "a.2"}}, []string{"own", "resumed", "uncertain"}},
		{"unknown instances", jobDetails{}, []string{"other", "own", "resumed", "uncertain"}},
	} {
		var got []string
		for _, uploads := range log.possiblyOfLocked(&job{jobDetails: test.job}) {
			got = append(got, uploads.boundary)
		}
		if slices.Sort(got); !slices.Equal(got, test.want) {
			t.Errorf("a job with %s considers the uploads %q, want %q", test.name, got, test.want)
		}
	}

	for boundary := range log.byBoundary {
		log.removeLocked(boundary)
	}
	if len(log.byFirstImage) != 0 {
		t.Errorf("the index keeps %v after all uploads were removed", log.byFirstImage)
	}
}
