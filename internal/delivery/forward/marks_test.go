package forward

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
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

// namedMarks is an Orthanc whose setting UserMetadata has a name for the marks.
type namedMarks struct {
	orthanc.API
	text string
}

func (o namedMarks) Do(request orthanc.Request) (orthanc.Response, error) {
	if request.URI == "/studies/a/metadata/"+marksMetadata {
		return orthanc.Response{Body: []byte(o.text)}, nil
	}
	body, err := json.Marshal(map[string]string{"LastUpdate": "20270101T000000", "Forwarded": o.text})
	return orthanc.Response{Body: body}, err
}

func TestMark_IsFoundAlthoughItsNumberHasAName(t *testing.T) {
	client := orthanc.Client{Transport: namedMarks{text: `{"` + position{}.server().Hash() + `": {"changes": [[4, 5]]}}`}}
	f := &follower{client: client, marks: newMarkStore(client, "process", position{})}
	if facts, err := f.readFacts("a"); err != nil || !facts.mark.Changes.contains(4) {
		t.Errorf("the facts are %+v, %v", facts, err)
	}
}
