package rules

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
)

// fakeSeries has one file. The first series of a study supplies the index.
type fakeSeries struct {
	modality, date, accession, description, name, calledAET string
	// Orthanc shows description, whereas the file has content in the character set.
	characterSet, content string

	isMissing bool
}

// serve returns the routes of a study of the patient RES-12, and counts the requests.
func serve(study []fakeSeries, requests *int) Getter {
	return func(path string, into any) error {
		*requests++
		parts := strings.Split(path+"/", "/")
		i, _ := strconv.Atoi(parts[2])
		var result any
		switch s := study[i]; parts[3] {
		case "":
			result = map[string]map[string]string{
				"MainDicomTags":        {"StudyDate": s.date, "AccessionNumber": s.accession, "StudyDescription": s.description},
				"PatientMainDicomTags": {"PatientID": "RES-12", "PatientName": s.name},
			}
		case "series":
			var all []any
			for i, s := range study {
				all = append(all, map[string]any{"Instances": []string{strconv.Itoa(i)}, "MainDicomTags": map[string]string{"Modality": s.modality}})
			}
			result = all
		case "metadata?expand":
			result = map[string]string{"CalledAET": s.calledAET}
		case "content":
			*into.(*[]byte) = []byte(s.content)
			return nil
		case "tags?short&ignore-length=0008-0050,0008-1030,0010-0010":
			if s.isMissing {
				return errors.New("the file is missing")
			}
			result = map[string]any{"0008,0005": s.characterSet, "0008,0020": s.date, "0008,0050": s.accession, "0008,1030": s.description, "0010,0010": s.name, "7fe0,0010": nil}
		}
		text, err := json.Marshal(result)
		return errors.Join(err, json.Unmarshal(text, into))
	}
}

func parse(t *testing.T, texts Texts) Set {
	t.Helper()
	set, err := texts.Parse()
	if err != nil {
		t.Fatal(err)
	}
	return set
}

func judge(t *testing.T, set Set, study []fakeSeries) Verdict {
	t.Helper()
	verdict, err := set.JudgeByID("0", serve(study, new(int)))
	if err != nil {
		t.Fatal(err)
	}
	return verdict
}

func TestJudge_ReadsOnlyWhatDecides(t *testing.T) {
	match := func(texts ...string) Texts { return Texts{Match: texts} }
	exclude := func(texts ...string) Texts { return Texts{Exclude: texts} }
	reportFirst := []fakeSeries{{modality: "SR", date: "00000000"}, {modality: "CT", date: "20250131", description: "research", calledAET: "LAB"}}
	corrected := []fakeSeries{{description: "head"}, {description: "research"}}
	damaged := []fakeSeries{{}, {isMissing: true}, {description: "research"}}
	latin9 := []fakeSeries{{characterSet: "ISO_IR 100"}, {characterSet: "ISO_IR 203", description: "tude", content: "\xc9tude"}}
	const korean = "\x1b$)C\xbf\xac\xb1\xb8"
	withEscapes := []fakeSeries{{characterSet: "ISO 2022 IR 149", description: "\x1b$)C연구", content: korean}}
	damagedEscapes := []fakeSeries{{characterSet: "ISO_IR 100", description: "\x1b?", content: "\x1b?"}}
	undecodable := []fakeSeries{{characterSet: `ISO 2022 IR 6\ISO 2022 IR 87`, content: "\x8e\xa1"}, {description: "étude"}}
	for _, c := range []struct {
		texts    Texts
		study    []fakeSeries
		want     string
		requests int
	}{
		{Texts{}, example, "selected", 0},
		{match("ModalitiesInStudy=MR", "ModalitiesInStudy=CT"), example, "selected", 2},
		{match("ModalitiesInStudy=CT", "StudyDate=2024*"), example, "left out", 1},
		{match("PatientID=res-12"), example, "left out", 1}, // This may be another patient.
		{match("AccessionNumber=A7"), example, "left out", 1},
		{match("StudyDescription=research"), corrected, "left out", 1},
		{match("StudyDescription=research", "StudyDate=2025*"), reportFirst, "selected", 4},
		{match("CalledAET=lab"), reportFirst, "selected", 4},
		{match("CalledAET=lab"), example, "left out", 4},
		{exclude("PatientID=P*"), example, "selected", 1},
		{exclude("StudyDescription=x", "PatientID=RES-*"), damaged, "left out", 1},
		{exclude("StudyDescription=research"), reportFirst, "left out", 4},
		{exclude("StudyDescription=research"), corrected, "left out", 4},
		{exclude("StudyDescription=research"), damaged, "left out", 5},
		{exclude("StudyDescription=head"), damaged, "unreadable", 5},
		{match("StudyDescription=research"), damaged, "selected", 5},
		{match("StudyDescription=head"), damaged, "unreadable", 5},
		{exclude("StudyDate=-20191231"), reportFirst, "selected", 4},
		{exclude("StudyDate=-20191231"), reportFirst[:1], "undated", 3},
		{match("StudyDate=*"), reportFirst[:1], "undated", 3},
		{exclude("StudyDate=-20191231"), damaged, "unreadable", 5},
		{exclude("StudyDescription=étude"), latin9, "left out", 5},
		{exclude("StudyDescription=été"), latin9, "selected", 5},
		{exclude("StudyDescription=research"), latin9, "selected", 4},
		{exclude("PatientID=É*"), latin9, "selected", 4}, // The file lacks the tag.
		{exclude("StudyDescription=연구"), withEscapes, "left out", 4},
		{exclude("StudyDescription=été"), damagedEscapes, "selected", 4},
		{exclude("StudyDescription=été"), damaged, "unreadable", 5},
		{exclude("StudyDescription=été"), undecodable, "unreadable", 5},
		{exclude("StudyDescription=étude"), undecodable, "left out", 5},
		{exclude("StudyDescription=research"), undecodable, "selected", 4},
	} {
		requests := 0
		got := "selected"
		switch verdict, err := parse(t, c.texts).JudgeByID("0", serve(c.study, &requests)); {
		case err != nil:
			got = "unreadable"
		case verdict.IsUndated && verdict.IsLeftOut():
			got = "undated"
		case verdict.IsLeftOut():
			got = "left out"
		}
		if got != c.want || requests != c.requests {
			t.Errorf("%+v for %+v: %s after %d requests, want %s after %d", c.texts, c.study, got, requests, c.want, c.requests)
		}
	}
}

func TestJudgeCached_ReadsOnlyNewAndOverwrittenFiles(t *testing.T) {
	set := parse(t, Texts{Exclude: []string{"PatientName=*PHANTOM*"}})
	cache := Cache{}
	want := func(study []fakeSeries, isLeftOut bool, files int) {
		t.Helper()
		var requests int
		if verdict, _ := set.JudgeCached("0", serve(study, &requests), cache); verdict.IsLeftOut() != isLeftOut || requests != 2+files {
			t.Errorf("%+v: the verdict is %+v after %d files, want %d", study, verdict, requests-2, files)
		}
	}
	want([]fakeSeries{{}, {}}, false, 2)
	want([]fakeSeries{{}, {}, {isMissing: true}}, false, 1)
	want([]fakeSeries{{}, {}, {name: "PHANTOM"}}, true, 1)
	want([]fakeSeries{{}, {}}, false, 0)
	cache.Forget("2")
	want([]fakeSeries{{}, {}, {name: "corrected"}}, false, 1)
}

// Marks hold the digest, so a new one would keep the images that were left out before an upgrade from following.
func TestDigest_IsStable(t *testing.T) {
	for _, match := range [][]string{{"PatientID=A", "PatientID=B"}, {"patientid = B", "PatientID=A"}} {
		if digest := parse(t, Texts{Match: match}).Digest(); digest != "4828e0ddc9f8ef8a" {
			t.Errorf("the digest of %q is %s", match, digest)
		}
	}
	mixed := parse(t, Texts{Match: []string{"PatientID=A", "StudyDate=2025*", "PatientID=B"}, Exclude: []string{"PatientName=C"}})
	if digest := mixed.DigestOfTag("PatientID"); digest != "4828e0ddc9f8ef8a" {
		t.Errorf("the digest of the tag is %s", digest)
	}
	if parse(t, Texts{Exclude: []string{"PatientID=A", "PatientID=B"}}).Digest() == "4828e0ddc9f8ef8a" {
		t.Error("Match and Exclude have the same digest")
	}
}

func TestRegistry_CountsUnmatchedStudiesUntilOnePasses(t *testing.T) {
	var r Registry
	record := func(count int, set Set, want Counts) {
		t.Helper()
		r.Put("pacs", set)
		for i := range count {
			r.Record("pacs", fmt.Sprint(i), judge(t, set, example))
		}
		if got := r.Counts("pacs"); got != want {
			t.Errorf("the counts are %+v, want %+v", got, want)
		}
	}
	misspelt := parse(t, Texts{Match: []string{"ModalitiesInStudy=CAT"}})
	record(2, misspelt, Counts{LeftOut: 2, Unmatched: 2})
	record(3, misspelt, Counts{LeftOut: 3, Unmatched: 3})
	r.Record("pacs", "passes", Verdict{})
	record(4, misspelt, Counts{LeftOut: 4})
	record(1, parse(t, Texts{Match: []string{"ModalitiesInStudy=MR"}}), Counts{LeftOut: 5, Unmatched: 1})
	record(1, parse(t, Texts{Exclude: []string{"ModalitiesInStudy=CT"}}), Counts{LeftOut: 6})
}
