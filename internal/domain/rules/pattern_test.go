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
		"AccessionNumber=a1.5": true, "AccessionNumber=*A.*": false,
		"StudyDescription=SCHÄDEL, NATIV*": true, "StudyDescription=*(trial ?)": true, "StudyDescription=Trial": false,
		"StudyDescription=*del, nativ*": true, "StudyDescription=*50% dose*": false, "StudyDescription=%*": false,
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
		"PatientName=*PHANTOM*|*TEST*", `PatientName=*PHANTOM*\|*TEST*`, "PatientName=*A*, *B*", "StudyDescription=*A* ; *B*", "StudyDescription=*A*||*B*",
		"PatientName=.*PHANTOM.*", "PatientName=^.*PHANTOM", `StudyDescription=A\%trial%`, "PatientName=*PHANTOM*\test*", "PatientID=A\nB",
		"PatientName=*Fant\xf4me*", "PatientName=*Fant\ufffdme*", "PatientID=" + strings.Repeat(`1\`, MaxValues+1),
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

func TestParseMatch_IgnoresHowAnAccentIsStored(t *testing.T) {
	for pattern, value := range map[string]string{"Scha\u0308del*": "Schädel", "Schädel*": "Scha\u0308del"} {
		if judge(t, parse(t, Texts{Match: []string{"StudyDescription=" + pattern}}), []fakeSeries{{description: value}}).IsLeftOut() {
			t.Errorf("%+q does not match %+q", pattern, value)
		}
	}
}

func TestPatientName_MatchesTheWholeNameAndEachGroup(t *testing.T) {
	for _, c := range []struct {
		pattern, name string
		want          bool
	}{
		{"Test^Patient", "Test^Patient=試験^患者", true},
		{"試験^患者", "Test^Patient^^=試験^患者^^=しけん^かんじゃ", true},
		{"試験^患者", "=試験^患者", true},
		{"Test^Patient", "Test^Patient==", true},
		{"Test^Patient", "Test ^ Patient^ ^", true},
		{"Test ^ Patient^", "Test^Patient", true},
		{"Test^Patient=試験^患者", "Test^Patient^=試験^患者=", true},
		{"Test^Patient=試験^患者", "Test^Patient=試験^患者=しけん^かんじゃ", true},
		{"Test^*", "Test^", true},
		{"Test^*", "Test", true},
		{"Test^*", "Tester", false},
		{"Test?", "Test", false},
		{"試験^*", "Test=試験^", true},
		{"Test^Patient", "Test^Patient^Middle=試験", false},
		{"Test^Patient", "Test^^Patient", false},
		{"Test^Patient", "Test=Patient", false},
		{"^", "Test==試験", false},
	} {
		text := []string{"PatientName=" + c.pattern}
		study := []fakeSeries{{name: c.name}}
		isExcluded := judge(t, parse(t, Texts{Exclude: text}), study).IsLeftOut()
		isMatched := !judge(t, parse(t, Texts{Match: text}), study).IsLeftOut()
		if isExcluded != c.want || isMatched != c.want {
			t.Errorf("%q with %q: Exclude gives %t, and Match %t", c.pattern, c.name, isExcluded, isMatched)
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

func TestParseExclusion_RefusesAnAnchorAndAnInvalidFirstDate(t *testing.T) {
	for _, text := range []string{"PatientID=TEST$", "StudyDate=20240230-20241231"} {
		if _, err := ParseExclusion(text); err == nil {
			t.Errorf("%s is accepted", text)
		}
	}
}

func TestPattern_KnowsItsKind(t *testing.T) {
	for text, isIdentifier := range map[string]bool{"PatientID=17": true, "PatientID=17*": false} {
		match, _ := ParseMatch(text)
		exclusion, _ := ParseExclusion(text)
		if match.IsIdentifier() != isIdentifier {
			t.Errorf("%s: IsIdentifier returns %v", text, !isIdentifier)
		}
		if again, _ := ParseMatch(text); !match.Equal(again) || match.Equal(exclusion) {
			t.Errorf("%s: Equal confuses a match with an exclusion", text)
		}
	}
}

func TestFold_KeepsTheLettersOfOtherScripts(t *testing.T) {
	if got := fold("Éa Тест 試験"); got != "ea тест 試験" {
		t.Errorf("got %q", got)
	}
}
