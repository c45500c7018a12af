package droprecord

import (
	"errors"
	"net/http"
	"path"
	"strconv"
	"strings"
	"testing"

	"orthanc-oauth/internal/domain/orthanc"
)

const (
	first  = "11111111-aaaaaaaa-00000000-00000000-00000000"
	second = "22222222-bbbbbbbb-00000000-00000000-00000000"
)

// fakeStudy stores one record with revisions, as Orthanc does, and lets a test act around a write.
type fakeStudy struct {
	text, lastUpdate        string
	revision, writes        int
	lastChange              int
	beforeWrite, afterWrite func()
	readError, writeError   error
}

func (s *fakeStudy) store(text string) {
	s.text = text
	s.revision++
}

func (s *fakeStudy) Do(request orthanc.Request) (orthanc.Response, error) {
	if path.Base(request.URI) == "LastUpdate" {
		return orthanc.Response{Body: []byte(s.lastUpdate)}, nil
	}
	if request.URI == "/changes?last" {
		return orthanc.Response{Body: []byte(`{"Last":` + strconv.Itoa(s.lastChange) + `}`)}, nil
	}
	if path.Base(request.URI) == "series" {
		return orthanc.Response{Body: []byte(`[{"Instances":["` + first + `","` + second + `"]}]`)}, nil
	}
	if request.Method == http.MethodGet {
		if s.revision == 0 && s.readError == nil {
			return orthanc.Response{}, orthanc.ErrNotFound
		}
		return orthanc.Response{ETag: strconv.Itoa(s.revision), Body: []byte(s.text)}, s.readError
	}
	s.writes++
	if s.beforeWrite != nil {
		s.beforeWrite()
	}
	if s.writeError != nil {
		return orthanc.Response{}, s.writeError
	}
	if s.revision > 0 && request.IfMatch != "" && request.IfMatch != strconv.Itoa(s.revision) {
		return orthanc.Response{}, orthanc.ErrConflict
	}
	s.store(string(request.Body))
	if s.afterWrite != nil {
		s.afterWrite()
	}
	return orthanc.Response{}, nil
}

func mustAdd(t *testing.T, api *fakeStudy, server string, imageIDs ...string) {
	t.Helper()
	if err := (Drop{Images: imageIDs}).Write(orthanc.Client{Transport: api}, "study", server); err != nil {
		t.Fatal(err)
	}
}

func mustParse(t *testing.T, text string) Record {
	t.Helper()
	record, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return record
}

func TestParse_ExcusesOnlyTheListedImagesOfAServer(t *testing.T) {
	record := mustParse(t, `{"archive": ["33333333-cccccccc", "11111111-aaaaaaaa"], "offsite": ["22222222-bbbbbbbb"]}`)
	if !record.Has("archive", first) || !record.Has("offsite", second) {
		t.Error("a listed image is not dropped")
	}
	if record.Has("archive", second) || record.Has("other", first) || record.Has("archive", "") {
		t.Error("an image is dropped without an entry for its server")
	}
}

func TestParse_TellsADamagedRecordFromAMissingOne(t *testing.T) {
	for text, want := range map[string]error{
		"": nil, "null": nil, "{}": nil,
		"[]": ErrDamaged, `{"archive": ["11111111-aaaaaaaa"`: ErrDamaged, `{"archive": ["11111111-aaaaaaaa", 1]}`: ErrDamaged,
	} {
		if record, err := Parse(text); !errors.Is(err, want) || record.Has("archive", first) {
			t.Errorf("%q gives %v and %v, want %v", text, record, err, want)
		}
	}
}

func TestAdd_WritesTheStoredFormatAndOnlyWhatIsNew(t *testing.T) {
	study := &fakeStudy{}
	mustAdd(t, study, "archive")
	mustAdd(t, study, "archive", second, second)
	mustAdd(t, study, "offsite", second)
	mustAdd(t, study, "archive", first, second)
	mustAdd(t, study, "archive", first)
	const want = `{"archive":["11111111-aaaaaaaa","22222222-bbbbbbbb"],"offsite":["22222222-bbbbbbbb"]}`
	if study.text != want || study.writes != 3 {
		t.Errorf("after %d writes, the record is %s", study.writes, study.text)
	}
}

func TestAdd_KeepsTheEntriesOfAConcurrentWriter(t *testing.T) {
	for _, moment := range []string{"before the write", "in an overlapping transaction"} {
		study := &fakeStudy{}
		otherWriter := func() {
			if study.writes == 1 {
				study.store(`{"offsite": ["22222222-bbbbbbbb"]}`)
			}
		}
		if moment == "before the write" {
			study.beforeWrite = otherWriter
		} else {
			study.afterWrite = otherWriter
		}
		mustAdd(t, study, "archive", first)
		if record := mustParse(t, study.text); !record.Has("archive", first) || !record.Has("offsite", second) {
			t.Errorf("%s: the record is %s", moment, study.text)
		}
	}
}

func TestAdd_FailsUnlessTheImagesAreRecordedOrTheStudyIsGone(t *testing.T) {
	errDatabase := errors.New("the database is down")
	for name, c := range map[string]struct {
		study fakeStudy
		want  error
	}{
		"a deleted study":   {fakeStudy{writeError: orthanc.ErrNotFound}, nil},
		"a failed read":     {fakeStudy{readError: errDatabase}, errDatabase},
		"a failed write":    {fakeStudy{writeError: errDatabase}, errDatabase},
		"endless conflicts": {fakeStudy{writeError: orthanc.ErrConflict}, orthanc.ErrConflict},
	} {
		if err := (Drop{Images: []string{first}}).Write(orthanc.Client{Transport: &c.study}, "study", "archive"); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestGiveUp_NamesItsImagesInASecondListUntilAnotherDrop(t *testing.T) {
	study := &fakeStudy{lastUpdate: "20270101T000000"}
	mustGiveUp := func(server string, imageIDs ...string) {
		t.Helper()
		if err := giveUp(orthanc.Client{Transport: study}, "study", server, imageIDs); err != nil {
			t.Fatal(err)
		}
	}
	mustAdd(t, study, "archive", first)
	mustGiveUp("archive", first, second)
	mustGiveUp("offsite", first)
	mustGiveUp("offsite", first)
	study.lastUpdate = "20270102T000000" // A corrected copy is rejected too.
	mustGiveUp("offsite", first)
	// Version 1.11.0 takes the record for empty unless each value is a list.
	const want = `{"archive":["11111111-aaaaaaaa","22222222-bbbbbbbb"],"archive/given_up":["22222222-bbbbbbbb"],` +
		`"archive/given_up_at":["22222222-bbbbbbbb 20270101T000000"],` +
		`"offsite":["11111111-aaaaaaaa"],"offsite/given_up":["11111111-aaaaaaaa"],` +
		`"offsite/given_up_at":["11111111-aaaaaaaa 20270101T000000","11111111-aaaaaaaa 20270102T000000"]}`
	if study.text != want || study.writes != 4 {
		t.Errorf("after %d writes, the record is %s", study.writes, study.text)
	}

	mustAdd(t, study, "archive", second)
	record := mustParse(t, study.text)
	if strings.Contains(study.text, "archive/") || !record.Has("archive", second) || !record.IsGivenUp("offsite", first) {
		t.Errorf("after another drop, the record is %s", study.text)
	}
}

func TestDrop_ThatWithholdsAndGiveUpKeepEachOthersLists(t *testing.T) {
	const later = "33333333-cccccccc-00000000-00000000-00000000"
	study := &fakeStudy{lastUpdate: "20270101T000000", lastChange: 7}
	for _, server := range []string{"archive", "offsite"} {
		if err := giveUp(orthanc.Client{Transport: study}, "study", server, []string{first}); err != nil {
			t.Fatal(err)
		}
	}
	if err := (Drop{Withholds: true}).Write(orthanc.Client{Transport: study}, "study", "archive"); err != nil {
		t.Fatal(err)
	}
	study.lastUpdate = "20270102T000000"
	if err := giveUp(orthanc.Client{Transport: study}, "study", "archive", []string{first, later}); err != nil {
		t.Fatal(err)
	}
	const want = `{"archive":["11111111-aaaaaaaa","22222222-bbbbbbbb","33333333-cccccccc"],"archive/given_up":["33333333-cccccccc"],` +
		`"archive/given_up_at":["33333333-cccccccc 20270102T000000"],"archive/last_change":["7"],` +
		`"offsite":["11111111-aaaaaaaa"],"offsite/given_up":["11111111-aaaaaaaa"],"offsite/given_up_at":["11111111-aaaaaaaa 20270101T000000"]}`
	if study.text != want {
		t.Errorf("the record is %s", study.text)
	}
}
