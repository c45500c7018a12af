package proxyresend

import (
	"slices"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/proxylist"
)

// at returns a time in a test, in seconds from its beginning.
func at(seconds float64) time.Time {
	return time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC).Add(time.Duration(seconds * float64(time.Second)))
}

func failedJob(from, to float64, images ...string) *job {
	return &job{period: period{at(from), at(to)}, server: "pacs", hasFailed: true, imageIDs: images}
}

func partialUpload(failedAt float64, firstImage string) proxylist.PartialUpload {
	return proxylist.PartialUpload{FailedAt: at(failedAt), Image: proxylist.HashOf(firstImage)}
}

func TestExplainUploads(t *testing.T) {
	const none = -1
	type uploads = []proxylist.PartialUpload
	for name, test := range map[string]struct {
		uploads uploads
		jobs    []*job
		want    []int // It has the index of each upload's job.
	}{
		"its own job":                      {uploads{partialUpload(1, "a")}, []*job{failedJob(0, 1.5, "x"), failedJob(0, 1.5, "a", "b")}, []int{1}},
		"a retry is created too late":      {uploads{partialUpload(1, "a")}, []*job{failedJob(1.1, 1.5, "a")}, []int{none}},
		"a job has ended long before":      {uploads{partialUpload(9, "a")}, []*job{failedJob(0, 1.5, "a")}, []int{none}},
		"one job explains one upload":      {uploads{partialUpload(1, "a"), partialUpload(1.1, "a")}, []*job{failedJob(0, 1.5, "a")}, []int{0, none}},
		"a job and its retry":              {uploads{partialUpload(1, "a"), partialUpload(1.8, "a")}, []*job{failedJob(1.6, 2, "a", "c"), failedJob(0, 1.5, "a", "b")}, []int{1, 0}},
		"two jobs with two uploads":        {uploads{partialUpload(1, "a"), partialUpload(1.1, "a")}, []*job{failedJob(0, 1.4, "a", "b"), failedJob(0, 1.5, "a", "c")}, []int{0, 1}},
		"two jobs with one known upload":   {uploads{partialUpload(1, "a")}, []*job{failedJob(0, 1.4, "a", "b"), failedJob(0, 1.5, "a", "c")}, []int{none}},
		"the same job was submitted twice": {uploads{partialUpload(1, "a")}, []*job{failedJob(0, 1.4, "a", "b"), failedJob(0, 1.5, "a", "b")}, []int{0}},
	} {
		t.Run(name, func(t *testing.T) {
			matched := explainUploads(test.uploads, test.jobs, func(j *job, u proxylist.PartialUpload) bool {
				return slices.ContainsFunc(j.imageIDs, func(id string) bool { return proxylist.HashOf(id) == u.Image })
			})
			for i, u := range test.uploads {
				if got := slices.Index(test.jobs, matched[keyOfUpload(u)]); got != test.want[i] {
					t.Errorf("upload %d has job %d, want %d", i, got, test.want[i])
				}
			}
		})
	}
}

func TestJob_HasFailedInAGap(t *testing.T) {
	gap := proxylist.PartialUpload{GapSince: at(10), FailedAt: at(60)}
	for name, test := range map[string]struct {
		job  *job
		want bool
	}{
		"created in the gap":             {failedJob(10.1, 10.6), true},
		"queued before the gap":          {failedJob(0, 20), true},
		"ended just after the start":     {failedJob(59.9, 60.4), true},
		"the last one before the gap":    {failedJob(9.8, 10.3), false},
		"after the gap":                  {failedJob(70, 71), false},
		"a job that has succeeded in it": {&job{period: period{at(20), at(21)}}, false},
	} {
		if got := test.job.hasFailedIn(gap); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
	if failedJob(20, 21).hasFailedIn(partialUpload(60, "a")) {
		t.Error("an ordinary upload counts as a gap")
	}
}

func TestDeliveredSince_CountsOnlyASuccessfulJobThatWasCreatedLater(t *testing.T) {
	history := jobHistory{named: []*job{
		{period: period{at(0), at(20)}, server: "pacs", imageIDs: []string{"resubmitted"}},
		{period: period{at(11), at(12)}, server: "pacs", imageIDs: []string{"retried"}},
		{period: period{at(11), at(12)}, server: "other", imageIDs: []string{"elsewhere"}},
		failedJob(11, 12, "failed"),
	}}
	if got := history.deliveredSince("pacs", at(10)); len(got) != 1 || !got["retried"] {
		t.Errorf("the delivered images are %v", got)
	}
}
