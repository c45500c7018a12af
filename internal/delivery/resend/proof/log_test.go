package proof

import (
	"maps"
	"slices"
	"strconv"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
)

func TestUploadLog_SparesAJobTheUploadsOfOtherImages(t *testing.T) {
	to := archives.NewDestination("pacs", "https://pacs.example")
	log := NewLog()
	for boundary, first := range map[string]dicomweb.Image{
		"own":       {ID: "a.1"},
		"resumed":   {ID: "a.2"},
		"removed":   {ID: "a.2"},
		"uncertain": {ID: "c.1", Uncertain: true},
		"other":     {ID: "b.1"},
	} {
		log.Begin(to, upload.Request{Boundary: boundary, First: first}, time.Time{})
	}
	removed := log.byBoundary["removed"]
	log.Remove(removed)
	log.Remove(removed)

	for _, test := range []struct {
		name string
		job  Job
		want []string
	}{
		{"known instances", Job{To: to, Instances: []string{"a.1", "a.2"}}, []string{"own", "resumed", "uncertain"}},
		{"unknown instances", Job{}, []string{"other", "own", "resumed", "uncertain"}},
	} {
		var got []string
		for _, uploads := range log.possiblyOf(&test.job) {
			got = append(got, uploads.boundary)
		}
		if slices.Sort(got); !slices.Equal(got, test.want) {
			t.Errorf("a job with %s considers the uploads %q, want %q", test.name, got, test.want)
		}
	}

	for _, uploads := range log.byBoundary {
		log.Remove(uploads)
	}
	if len(log.byFirstImage) != 0 {
		t.Errorf("the index keeps %v after all uploads were removed", log.byFirstImage)
	}
}

func TestPrune_KeepsTheUploadsThatAnOpenJobNeedsAsItsProof(t *testing.T) {
	for _, test := range []struct {
		name  string
		given situation
		kept  string
	}{
		{"the job's images", situation{uploads: []sent{{images: "a"}, {images: "b"}, {images: "c"}}}, "1 2"},
		{"an uncertain image", situation{uploads: []sent{{images: "c?"}}}, "1"},
		{"another archive", situation{uploads: []sent{{images: "a", to: otherArchive}}}, ""},
		{"before the job", situation{uploads: []sent{{images: "a", isEarly: true}}}, ""},
		{"before the job was resubmitted", situation{uploads: []sent{{images: "a", isEarly: true, isRemembered: true}}}, "1"},
		{"another job's upload", situation{uploads: []sent{{images: "a", isClaimed: true}}}, ""},
		{"a job of the plugin", situation{job: job(ofThePlugin), uploads: []sent{{images: "a"}, {images: "a", isMarked: true}}}, "2"},
		{"a job with unknown content", situation{job: job(withUnknownContent), uploads: []sent{{images: "c", isRemembered: true}, {images: "?"}}}, "1 2"},
		{"before and during a pause", situation{job: job(paused), uploads: []sent{{images: "a"}, {images: "b", isLate: true}}}, "1"},
		{"after a pause", situation{uploads: []sent{{images: "b", isLate: true}}}, "1"},
		{"a running upload", situation{uploads: []sent{{images: "c", isRunning: true}}}, "1"},
	} {
		test.given.play(t, test.name, func(t *testing.T, p *playedSituation) {
			time.Sleep(uploadRetention - time.Minute)
			if p.log.Prune(nil); len(p.log.byBoundary) != len(p.uploads) {
				t.Error("a recent upload is forgotten, although its job may not have been discovered yet")
			}
			time.Sleep(time.Hour)
			p.log.Prune([]*Job{&p.facts})
			wantList(t, "the kept uploads", slices.Collect(maps.Keys(p.log.byBoundary)), test.kept)
		})
	}
}

func TestPrune_ForgetsTheOldestUploadsEarlyIfThereAreTooManyImages(t *testing.T) {
	const imagesPerUpload = 1000
	images := map[string]sentImage{}
	for i := range imagesPerUpload {
		images[strconv.Itoa(i)] = sentImage{}
	}
	given := situation{uploads: slices.Repeat([]sent{{images: "a"}}, maxRetainedImages/imagesPerUpload)}
	given.play(t, "one upload too many", func(t *testing.T, p *playedSituation) {
		for _, uploads := range p.log.byBoundary {
			uploads.images = images
		}
		if p.log.Prune(nil); len(p.log.byBoundary) != len(p.uploads) {
			t.Error("an upload is forgotten before its job can be settled")
		}
		time.Sleep(2 * time.Minute)
		if p.log.Prune(nil); len(p.log.byBoundary) != len(p.uploads)-1 || p.log.byBoundary["1"] != nil {
			t.Errorf("%d of %d uploads are kept, want all but the oldest", len(p.log.byBoundary), len(p.uploads))
		}
	})
}

func TestCancel_StopsOnlyAnUploadThatIsCertainlyTheJobs(t *testing.T) {
	for _, test := range []struct {
		name      string
		given     situation
		cancelled string
	}{
		{"its running upload", situation{uploads: []sent{{images: "a:failed"}, {images: "a", isRunning: true}, {images: "c", isRunning: true}}}, "2"},
		{"the same images for another archive", situation{uploads: []sent{{images: "a", isRunning: true, to: otherArchive}}}, ""},
		{"an upload that began before the job", situation{uploads: []sent{{images: "a", isRunning: true, isEarly: true}}}, ""},
		{"two uploads of the same images", situation{uploads: []sent{{images: "a", isRunning: true}, {images: "a", isRunning: true}}}, ""},
		{
			"one of them has the job's mark",
			situation{job: job(ofThePlugin), uploads: []sent{{images: "a", isRunning: true}, {images: "a", isRunning: true, isMarked: true}}},
			"2",
		},
	} {
		test.given.play(t, test.name, func(t *testing.T, p *playedSituation) {
			p.log.CancelUploadOf(&p.facts)
			var names []string
			for name, cause := range p.cancelled {
				if cause() != nil {
					names = append(names, name)
				}
			}
			wantList(t, "the cancelled uploads", names, test.cancelled)
		})
	}
}
