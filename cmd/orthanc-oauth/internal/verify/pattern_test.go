package verify

import "testing"

func exampleStudy() study {
	s := study{modalities: []string{"CT", "SR"}}
	s.MainDicomTags.StudyDate = "2025.01.31"
	s.MainDicomTags.AccessionNumber = "A1.5"
	s.MainDicomTags.StudyDescription = "Schädel, nativ (Trial 7)"
	s.PatientMainDicomTags.PatientID = "RES-12"
	return s
}

func TestParseExclusion_MatchesAsUsersWriteIt(t *testing.T) {
	for text, want := range map[string]bool{
		"StudyDate=20250131": true, "StudyDate=2025-01-31": true, "StudyDate=20250130": false,
		"StudyDate=20250101-20250131": true, "StudyDate=2025-01-31-2025-12-31": true, "StudyDate=20250201-": false,
		"StudyDate=-20250131": true, "StudyDate=-20250130": false, "StudyDate=2025*": true, "StudyDate=2024????": false,
		"StudyDate=20240101, 20250131": true,
		"modalitiesinstudy=sr":         true, "ModalitiesInStudy=MR,CT": true, `ModalitiesInStudy=MR\CT`: true,
		"ModalitiesInStudy=MR, US": false, "ModalitiesInStudy=C": false,
		"PatientID=RES-*": true, " patientid = res-?? ": true, "PatientID=RES-?": false, "PatientID=RES": false, `PatientID=X\RES-12`: true,
		"AccessionNumber=a1.5": true, "AccessionNumber=A.*": false,
		"StudyDescription=SCHÄDEL, NATIV*": true, "StudyDescription=*(trial ?)": true, "StudyDescription=Trial": false,
	} {
		if p, err := ParseExclusion(text); err != nil || p.matches(exampleStudy()) != want {
			t.Errorf("%q: the error is %v, or the match is not %t", text, err, want)
		}
	}
}

func TestParseExclusion_RefusesWhatWouldMatchNothing(t *testing.T) {
	for _, text := range []string{
		"", "PatientID", "PatientID=", "=1", "PatientName=X", "Modality=CT", "'PatientID=RES-*'", "PatientID='RES-*'", "PatientID=“RES-*”",
		"PatientID==1", "PatientID=RES-1,RES-2", "PatientID=RES%", "PatientID=^RES", "PatientID=RES-[0-9]", "PatientID=\xff",
		"StudyDate=2025", "StudyDate=31.01.2025", "StudyDate=01/02/2025", "StudyDate=2025-01", "StudyDate=2025-01-*", "StudyDate=20250231",
		"StudyDate=20251231-20250101", "StudyDate=-", "StudyDate=2025010120251231", "StudyDate=20250101–20251231", "StudyDate=2025?",
		"ModalitiesInStudy=CT+MR", "ModalitiesInStudy=,",
	} {
		if _, err := ParseExclusion(text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func TestMatchesEachTag_NeedsOnePatternOfEachTag(t *testing.T) {
	for _, c := range []struct {
		texts []string
		want  bool
	}{
		{nil, true},
		{[]string{"ModalitiesInStudy=MR", "ModalitiesInStudy=CT"}, true},
		{[]string{"ModalitiesInStudy=CT", "StudyDate=2024*"}, false},
		{[]string{"PatientID=res-12"}, false}, // This may be another patient.
	} {
		var patterns []Pattern
		for _, text := range c.texts {
			p, err := ParseMatch(text)
			must(t, err)
			patterns = append(patterns, p)
		}
		if got := matchesEachTag(patterns, exampleStudy()); got != c.want {
			t.Errorf("%q: the match is %t", c.texts, got)
		}
	}
	if p, _ := ParseMatch("StudyDate=-20991231"); p.matches(study{}) {
		t.Error("a study without a date is in a range")
	}
}
