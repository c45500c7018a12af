package proof

import (
	"testing"

	"orthanc-oauth/internal/domain/upload"
)

func TestArrival_NeedsTheArchivesConfirmationOfThatImage(t *testing.T) {
	checkArrivals(t, []arrivalCase{
		{"both are stored", situation{job: job(succeeded), uploads: []sent{{images: "a b"}}}, "a b"},
		{"the archive has them already, which fails the job", situation{job: job(failed), uploads: []sent{{images: "a:duplicate b:duplicate"}}}, "a b"},
		{"one is refused", situation{job: job(failed), uploads: []sent{{images: "a b:refused"}}}, "a"},
		{"the response omits one", situation{job: job(succeeded), uploads: []sent{{images: "a b:omitted"}}}, "a"},
		{"the upload breaks off", situation{job: job(failed), uploads: []sent{{images: "a:unknown b:unknown"}}}, ""},
		{"the job succeeds without an upload", situation{job: job(succeeded)}, ""},
		{"Orthanc skips one", situation{job: job(succeeded), uploads: []sent{{images: "b"}}}, "b"},
		{"a resumed job sends the rest", situation{job: job(succeeded), uploads: []sent{{images: "a"}, {images: "b", resumes: "1"}}}, "a b"},
		{
			"a resubmitted job skips the failed image",
			situation{job: job(succeeded), uploads: []sent{{images: "a:failed"}, {images: "b", resumes: "1"}}},
			"b",
		},
		{"one is stored twice", situation{job: job(succeeded), uploads: []sent{{images: "a"}, {images: "a", resumes: "1"}}}, "a"},
		{
			"a later failure undoes no confirmation",
			situation{job: job(failed), uploads: []sent{{images: "a"}, {images: "a:failed b:failed", resumes: "1"}}},
			"a",
		},
		{"another image with the same UID is stored", situation{job: job(succeeded), uploads: []sent{{images: "a2 b"}}}, ""},
		{"another job has delivered one", situation{job: job(failed, deliveredElsewhere("b", ""))}, "b"},
	})
}

func TestArrival_NeedsAnUploadToThatArchiveDuringTheJob(t *testing.T) {
	checkArrivals(t, []arrivalCase{
		{"to another archive", situation{job: job(succeeded), uploads: []sent{{images: "a b", to: otherArchive}}}, ""},
		{"before the job, so perhaps an older version", situation{job: job(succeeded), uploads: []sent{{images: "a b", isEarly: true}}}, ""},
		{"after the job", situation{job: job(succeeded), uploads: []sent{{images: "a b", isLate: true}}}, ""},
		{"by another job", situation{job: job(succeeded), uploads: []sent{{images: "a b", isClaimed: true}}}, ""},
		{
			"by the same job before it was resubmitted",
			situation{job: job(succeeded), uploads: []sent{{images: "a", isEarly: true, isRemembered: true}, {images: "b", resumes: "1"}}},
			"a b",
		},
		{"the job belongs to an earlier process", situation{job: job(restored), uploads: []sent{{images: "a b"}}}, ""},
	})
}

func TestArrival_InAJobOfThePluginNeedsOnlyTheCount(t *testing.T) {
	checkArrivals(t, []arrivalCase{
		{"the proxy cannot read one image", situation{job: job(ofThePlugin, succeeded), uploads: []sent{{images: "a ?", isMarked: true}}}, "a b"},
		{"too few are confirmed", situation{job: job(ofThePlugin, succeeded), uploads: []sent{{images: "a", isMarked: true}}}, "a"},
		{
			"the count is reached although an upload has failed",
			situation{job: job(ofThePlugin, succeeded), uploads: []sent{{images: "a", isMarked: true}, {images: "b:failed", resumes: "1"}, {images: "a", resumes: "1"}}},
			"a",
		},
		{"the upload lacks the job's mark", situation{job: job(ofThePlugin, succeeded), uploads: []sent{{images: "a b"}}}, ""},
		{"the count is not enough for a user's job", situation{job: job(succeeded), uploads: []sent{{images: "a ?"}}}, "a"},
	})
}

// Other headers may select another tenant of the archive.
func TestArrival_NeedsTheHeadersOfTheJob(t *testing.T) {
	for _, test := range []struct {
		name       string
		given      situation
		missing    string // Image a has not arrived with these headers.
		ownHeaders bool
	}{
		{"no headers", situation{job: job(succeeded), uploads: []sent{{images: "a b"}}}, "", false},
		{"stored for the job's tenant", situation{job: job(succeeded), uploads: []sent{{images: "a b", headers: "x"}}}, "", true},
		{
			"delivered for the same tenant",
			situation{job: job(failed, deliveredElsewhere("a", "x")), uploads: []sent{{images: "a:failed", headers: "x"}}},
			"", true,
		},
		{
			"delivered for another tenant",
			situation{job: job(failed, deliveredElsewhere("a", "y")), uploads: []sent{{images: "a:failed", headers: "x"}}},
			"x", true,
		},
		{
			"either of two uploads may be the job's",
			situation{job: job(failed), uploads: []sent{{images: "a", headers: "x"}, {images: "b", headers: "y"}}},
			"y", true,
		},
		{
			"each tenant is named once",
			situation{job: job(failed), uploads: []sent{{images: "a:failed", headers: "x"}, {images: "a:failed", headers: "y"}, {images: "b:failed", headers: "x"}}},
			"x y", true,
		},
		{
			"no upload at a site that uses headers",
			situation{job: job(failed, deliveredElsewhere("a", "")), suspectsOwnHeaders: true},
			upload.UnseenHeaders("1"), true,
		},
		{
			"a job that never ran has not made the upload",
			situation{job: job(neverStarted), uploads: []sent{{images: "a b", headers: "x"}}, suspectsOwnHeaders: true},
			upload.UnseenHeaders("1"), true,
		},
		{"a vanished job has made the failed upload", situation{job: job(vanished), uploads: []sent{{images: "a:failed", headers: "x"}}}, "x", true},
		{"the plugin's jobs have no headers", situation{job: job(ofThePlugin, failed, deliveredElsewhere("a", "")), suspectsOwnHeaders: true}, "", false},
	} {
		test.given.play(t, test.name, func(t *testing.T, p *playedSituation) {
			evidence := p.gather()
			wantList(t, "the missing headers", evidence.MissingHeaders("a"), test.missing)
			if got := evidence.IsDelivered("a"); got != (test.missing == "") {
				t.Errorf("delivered: %t", got)
			}
			if got := evidence.MayHaveOwnHeaders(); got != test.ownHeaders {
				t.Errorf("the job may have its own headers: %t", got)
			}
		})
	}
}

// A refused image is held for a person, and any other is sent again.
func TestUndelivered_IsRefusedOnlyIfTheArchiveHasRefusedIt(t *testing.T) {
	for _, test := range []struct {
		name  string
		given situation
		want  upload.Outcome // that of image b
	}{
		{"refused by name", situation{job: job(failed), uploads: []sent{{images: "a b:refused"}}}, upload.OutcomeRefused},
		{
			"only the other image is refused",
			situation{job: job(failed), uploads: []sent{{images: "a:refused b:failed", others: upload.OutcomeRefused}}},
			upload.OutcomeFailed,
		},
		{
			"the more conclusive of two results",
			situation{job: job(failed), uploads: []sent{{images: "b:omitted"}, {images: "b:failed"}}},
			upload.OutcomeOmitted,
		},
		{
			"the upload is refused before the image is read",
			situation{job: job(failed), uploads: []sent{{images: "a:refused", others: upload.OutcomeRefused}}},
			upload.OutcomeRefused,
		},
		{
			"the same, and the job is resubmitted",
			situation{job: job(succeeded), uploads: []sent{{images: "a:refused", others: upload.OutcomeRefused}}},
			upload.OutcomeRefused,
		},
		{
			"the same, and the job vanishes",
			situation{job: job(vanished), uploads: []sent{{images: "a:refused", others: upload.OutcomeRefused}}},
			upload.OutcomeRefused,
		},
		{
			"a paused job has not offered the image",
			situation{job: job(paused), uploads: []sent{{images: "a:refused", others: upload.OutcomeRefused}}},
			upload.OutcomeUnknown,
		},
		{"a paused job has not reached the archive", situation{job: job(paused), uploads: []sent{{images: "a:failed"}}}, upload.OutcomeFailed},
		{
			"the refused upload may be another job's",
			situation{job: job(failed), uploads: []sent{{images: "a:refused", others: upload.OutcomeRefused}, {images: "a:failed"}}},
			upload.OutcomeUnknown,
		},
		{
			"an unreadable upload is refused meanwhile",
			situation{job: job(failed), uploads: []sent{{images: "?:refused", others: upload.OutcomeRefused}}},
			upload.OutcomeFailed,
		},
		{
			"stored only for another tenant",
			situation{job: job(failed), uploads: []sent{{images: "a", headers: "x"}, {images: "b", headers: "y"}}},
			upload.OutcomeUnknown,
		},
		{"no upload", situation{job: job(failed)}, upload.OutcomeFailed},
		{"running at a crash", situation{job: job(restored)}, upload.OutcomeUnknown},
		{"queued at a crash", situation{job: job(restored, neverStarted)}, upload.OutcomeFailed},
	} {
		test.given.play(t, test.name, func(t *testing.T, p *playedSituation) {
			if got := p.gather().OutcomeOfUndelivered("b"); got != test.want {
				t.Errorf("the outcome is %d, want %d", got, test.want)
			}
		})
	}
}

// A confirmation removes the image from the backlog, and counts for other jobs.
func TestConfirmations_AreOnlyTheUploadsThatDeliveredTheImage(t *testing.T) {
	for _, test := range []struct {
		name  string
		given situation
		want  string // These uploads have delivered image a.
	}{
		{"stored", situation{job: job(failed), uploads: []sent{{images: "a b:refused"}}}, "1"},
		{"refused", situation{job: job(failed), uploads: []sent{{images: "a:refused b"}}}, ""},
		{"not contained", situation{job: job(succeeded), uploads: []sent{{images: "b"}}}, ""},
		{"stored for two tenants", situation{job: job(succeeded), uploads: []sent{{images: "a b", headers: "x"}, {images: "a b", headers: "y"}}}, "1 2"},
	} {
		test.given.play(t, test.name, func(t *testing.T, p *playedSituation) {
			var names []string
			for uploads := range p.gather().Confirmations("a") {
				names = append(names, uploads.boundary)
			}
			wantList(t, "the confirming uploads", names, test.want)
		})
	}
}
