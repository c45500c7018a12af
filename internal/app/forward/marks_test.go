package forward

import (
	"slices"
	"testing"
	"time"

	"orthanc-oauth/internal/app/resend/orthanc"
)

// A mark that covers too much skips an image, and one that covers too little repeats it.
func TestMark_CoversOnlyTheChangesThatItWasWrittenFor(t *testing.T) {
	now := time.Now()
	afterFour := &renumbering{At: now, After: 4}
	all := []int64{1, 2, 4, 5, 7}
	for _, test := range []struct {
		name      string
		position  position
		writtenAt time.Time
		want      []int64
	}{
		{"an ordinary mark", position{}, now, all},
		{"from before a renumbering", position{Renumbering: afterFour}, now.Add(-time.Second), []int64{1, 2, 4}},
		{"from after a renumbering", position{Renumbering: afterFour}, now.Add(time.Second), all},
		{"from before Forward was set", position{Start: afterFour}, now.Add(-time.Second), []int64{1, 2, 4}},
		{"from after Forward was set", position{Start: afterFour}, now.Add(time.Second), all},
		{"from an older version, without a time", position{Start: afterFour}, time.Time{}, all},
	} {
		written := mark{Changes: seqSet{{4, 5}}.union([]seqRange{{7, 7}, {2, 2}, {1, 1}, {4, 4}}), WrittenAt: test.writtenAt}
		valid := newMarkStore(orthanc.Client{}, "process", test.position).validPart(written)
		var covered []int64
		for seq := range int64(9) {
			if valid.Changes.contains(seq) {
				covered = append(covered, seq)
			}
		}
		if !slices.Equal(covered, test.want) {
			t.Errorf("%s: it covers %v, want %v", test.name, covered, test.want)
		}
	}
}
