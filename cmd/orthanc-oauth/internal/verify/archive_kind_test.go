package verify

import (
	"fmt"
	"slices"
	"testing"
)

func TestSampleByAge_HasTheNewestAndTheOldestAndNoneTwice(t *testing.T) {
	for _, count := range []int{1, 2, sampleSize - 1, sampleSize, sampleSize + 1, 50, 100_000} {
		var studies []studyRef
		for i := range count {
			studies = append(studies, studyRef{lastUpdate: fmt.Sprintf("%06d", i)})
		}
		oldest, newest := studies[0], studies[count-1]
		sample := slices.Compact(sampleByAge(studies))
		if len(sample) != min(count, sampleSize) || sample[0] != newest || sample[len(sample)-1] != oldest {
			t.Errorf("the sample of %d studies is %v", count, sample)
		}
	}
}

func TestRun_AsksForTheKindUnlessForwardOrALabelShowsIt(t *testing.T) {
	o := fakeOrthanc{studies: []fakeStudy{
		{id: "original", lastUpdate: fakeNow, labels: []string{"chosen"}},
		{id: "copy", lastUpdate: longAgo, isCopy: true},
	}}
	if r := o.verify(t, "72h", ""); r.Error != errUnknownKind.Error() || r.HasFindings() || len(r.Studies) > 0 {
		t.Errorf("without a sign of the kind, the report is %+v", r)
	}
	if r := o.verify(t, "72h", "chosen"); r.Missing != 1 || r.Error != "" {
		t.Errorf("with a label, the report is %+v", r)
	}
	o.failingPath = "/studies/copy/metadata"
	if r := o.verify(t, "72h", ""); r.Error == "" || r.HasFindings() {
		t.Errorf("with an unreadable sample, the report is %+v", r)
	}
	o.hasForward = true
	if r := o.verify(t, "72h", ""); r.Missing != 1 || r.Error != "" {
		t.Errorf("with Forward, the report is %+v", r)
	}
}
