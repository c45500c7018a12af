package proof

import "testing"

func TestArrival_OfAnImageWithAnUncertainIDNeedsAUniqueUID(t *testing.T) {
	checkArrivals(t, []arrivalCase{
		{"the UIDs are unique", situation{job: job(succeeded), uploads: []sent{{images: "a? b?"}}}, "a b"},
		{"another image has one of the UIDs", situation{job: job(succeeded), uploads: []sent{{images: "a? b?"}}, sharingUID: "a"}, "b"},
		{"the image is refused", situation{job: job(failed), uploads: []sent{{images: "a?:refused b?"}}}, "b"},
		{"the first image is unreadable", situation{job: job(succeeded), uploads: []sent{{images: "? b?"}}, endsAfter: JobEndDelay}, "b"},
		{"other UIDs", situation{job: job(succeeded), uploads: []sent{{images: "c? d?"}}}, ""},
		{"the upload also has an image of another job", situation{job: job(succeeded), uploads: []sent{{images: "a? c"}}}, ""},
	})
}

// A script may delete the images as soon as their job has succeeded, and their UIDs with them.
func TestArrival_OfDeletedImagesNeedsAnUploadOfAsManyImages(t *testing.T) {
	checkArrivals(t, []arrivalCase{
		{"the ids are certain", situation{job: job(succeeded), uploads: []sent{{images: "a b"}}, deleted: "a b"}, "a b"},
		{"as many uncertain images are stored", situation{job: job(succeeded), uploads: []sent{{images: "a? b?"}}, deleted: "a b"}, "a b"},
		{"an image that still exists needs its own proof", situation{job: job(succeeded), uploads: []sent{{images: "a? c?"}}, deleted: "a"}, "a"},
		{"the job has failed", situation{job: job(failed), uploads: []sent{{images: "a? b?"}}, deleted: "a b"}, ""},
		{"the plugin's job has made no upload", situation{job: job(ofThePlugin, succeeded), uploads: []sent{{images: "a? b?"}}, deleted: "a b"}, ""},
		{"fewer images", situation{job: job(succeeded), uploads: []sent{{images: "a?"}}, deleted: "a b"}, ""},
		{"more images", situation{job: job(succeeded), uploads: []sent{{images: "a? b? c?"}}, deleted: "a b"}, ""},
		{"one is not confirmed", situation{job: job(succeeded), uploads: []sent{{images: "a? b?:omitted"}}, deleted: "a b"}, ""},
		{"one is not even DICOM", situation{job: job(succeeded), uploads: []sent{{images: "a ?"}}, deleted: "a b"}, "a"},
		{"one belongs to another job", situation{job: job(succeeded), uploads: []sent{{images: "a? c"}}, deleted: "a b"}, ""},
		{"two uploads", situation{job: job(succeeded), uploads: []sent{{images: "a?"}, {images: "b?", resumes: "1"}}, deleted: "a b"}, ""},
		{"another archive", situation{job: job(succeeded), uploads: []sent{{images: "a? b?", to: otherArchive}}, deleted: "a b"}, ""},
		{"before the job", situation{job: job(succeeded), uploads: []sent{{images: "a? b?", isEarly: true}}, deleted: "a b"}, ""},
		{"only the deleted image is uncertain", situation{job: job(succeeded), uploads: []sent{{images: "a b?"}}, deleted: "b"}, "a b"},
		{"another job's upload", situation{job: job(succeeded), uploads: []sent{{images: "a? b?", isClaimed: true}}, deleted: "a b"}, ""},
		{
			"the job's own upload has skipped the image",
			situation{job: job(succeeded), uploads: []sent{{images: "a"}, {images: "c? d?"}}, deleted: "b"},
			"a",
		},
	})
}

// Another job, with the images c and d, is settled first.
func TestArrival_AnUploadCountsForTheDeletedImagesOfOnlyOneJob(t *testing.T) {
	for _, test := range []struct {
		name    string
		given   situation
		arrived string
	}{
		{"one upload for two jobs", situation{job: job(succeeded), uploads: []sent{{images: "c? d?"}}, deleted: "a b c d"}, ""},
		{"an upload for each job", situation{job: job(succeeded), uploads: []sent{{images: "c? d?"}, {images: "a? b?"}}, deleted: "a b c d"}, "a b"},
		{
			"the other job has counted this job's upload",
			situation{job: job(succeeded), uploads: []sent{{images: "a? b?"}, {images: "c? d?"}}, deleted: "b c d"},
			"a b",
		},
		{"the other job needs no count", situation{job: job(succeeded), uploads: []sent{{images: "c? d?"}, {images: "a? b?"}}, deleted: "a b"}, "a b"},
	} {
		test.given.play(t, test.name, func(t *testing.T, p *playedSituation) {
			other := *p
			other.facts.Instances = []string{"c", "d"}
			other.wantArrived(t, "c d")
			p.wantArrived(t, test.arrived)
		})
	}
}

func TestArrival_AGuessByTimeDoesNotLetAForeignUploadCoverASkippedImage(t *testing.T) {
	given := situation{job: job(succeeded), uploads: []sent{{images: "a"}, {images: "c? d?"}}, deleted: "b"}
	given.play(t, "a job with unknown content has guessed this job's upload", func(t *testing.T, p *playedSituation) {
		other := *p
		withUnknownContent(&other.facts)
		other.gather().Guess()
		p.wantArrived(t, "a")
	})
}
