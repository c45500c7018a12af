package rules

import (
	"strings"
	"testing"
)

var example = []fakeSeries{
	{modality: "CT", date: "2025.01.31", accession: "A1.5", description: "Schädel, nativ (Trial 7)", name: "DOE^JANE^^^"},
	{modality: "SR"},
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
		"PatientName=doe^jane": true, "PatientName=*JANE^^^": true, "PatientName=doe": false,
	} {
		if p, err := ParseExclusion(text); err != nil || judge(t, Set{Exclude: []Pattern{p}}, example).IsLeftOut() != want {
			t.Errorf("%q: the error is %v, or the match is not %t", text, err, want)
		}
	}
}

func TestParseExclusion_RefusesWhatWouldMatchNothing(t *testing.T) {
	for _, text := range []string{
		"", "PatientID", "PatientID=", "=1", "CalledAET=X", "CallingAET=X", "Modality=CT", "'PatientID=RES-*'", "PatientID='RES-*'", "PatientID=“RES-*”",
		"PatientID==1", "PatientID=RES-1,RES-2", "PatientID=RES%", "PatientID=^RES", "PatientID=RES-[0-9]", "PatientID=\xff",
		"StudyDate=2025", "StudyDate=31.01.2025", "StudyDate=01/02/2025", "StudyDate=2025-01", "StudyDate=2025-01-*", "StudyDate=20250231",
		"StudyDate=20251231-20250101", "StudyDate=-", "StudyDate=2025010120251231", "StudyDate=20250101–20251231", "StudyDate=2025?",
		"ModalitiesInStudy=CT+MR", "ModalitiesInStudy=,", "PatientID=RES-* PatientName=*PHANTOM*", "PatientName=X OR patientid = 1",
	} {
		if _, err := ParseExclusion(text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func TestParseExclusion_IgnoresCaseAndAccents(t *testing.T) {
	for pattern, value := range map[string]string{
		"*étude*": "ETUDE 7", "*etude*": "E\u0301TUDE", "araştırma*": "ARAŞTIRMA", "İZMİR": "izmir", "STRASSE": "Straße", "Stra?e": "Straße", "lodz": "Łódź",
	} {
		series := []fakeSeries{{description: value}}
		if !judge(t, parse(t, Texts{Exclude: []string{"StudyDescription=" + pattern}}), series).IsLeftOut() {
			t.Errorf("%q does not exclude %q", pattern, value)
		}
	}
}

func TestParse_RepeatsNoPatternInAnError(t *testing.T) {
	for _, text := range []string{"Miller", "Miller=1", "PatientID=Miller,2", "PatientName='Miller'", "CalledAET=Miller", "StudyDate=Miller"} {
		if _, err := ParseExclusion(text); err == nil || strings.Contains(err.Error(), "Miller") {
			t.Errorf("%q: the error is %v", text, err)
		}
	}
}
