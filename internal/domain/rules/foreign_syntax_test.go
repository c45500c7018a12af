package rules

import (
	"strings"
	"testing"
)

func TestParseExclusion_RefusesAnotherSyntaxAndSaysWhatToWrite(t *testing.T) {
	for advice, values := range map[string][]string{
		"a TAG=PATTERN of its own": {
			"QA*|DEMO*", "PHANTOM|TEST", "PHANTOM | TEST", "*QA|DEMO*", "(QA|DEMO)*", "QA*,DEMO*", "QA*; DEMO*", "QA*, DEMO", "*QA,*DEMO", "QA*,",
			"QA* OR DEMO*", "*QA or *DEMO", "{QA,DEMO}*", `CT\QA*,DEMO*`,
		},
		"TRIAL* instead of TRIAL%": {"TRIAL%", "%TRIAL", "TRIAL %", "TRIAL_%", "TRIAL7%", "RES-1%", "2024%", "QA%DAILY", "*TRIAL%", "ÉTUDE%", `CT\ TRIAL% \MR`},
		"TEST* instead of TEST.*": {
			"TEST.*", "Test.*", "RES-.*", "RES-1.*", "QA .*", "QA.*DAILY", "TEST.+", "^TEST", "^TEST*", "^Étude", "TEST$", "QA[0-9]*", "QA[A-Za-z]", "[Tt]est*", "X{3}",
			"(?i)test", "/test/i", `RES\d+`, `RES\d*`, `RES-\d\d`, `\d{4}`, `\bTEST\b`, `QA\s+DAILY`, `DOE\^JANE`, "Dr. Test.*", "MR.*", "Dr.*",
		},
	} {
		for _, value := range values {
			for _, tag := range []string{"StudyDescription=", "PatientName="} {
				if _, err := ParseExclusion(tag + value); err == nil || !strings.Contains(err.Error(), advice) {
					t.Errorf("%s%s: the error is %v, want %q", tag, value, err, advice)
				}
				if _, err := ParseMatch(tag + value); err != nil {
					t.Errorf("%s%s is refused as a match: %v", tag, value, err)
				}
			}
		}
	}
}

func TestParseExclusion_RefusesARegularExpressionForAnIdentifier(t *testing.T) {
	for _, text := range []string{"PatientID=RES-.*", "PatientID=.*RES.*", `PatientID=RES-\d+`, "AccessionNumber=A.*", "AccessionNumber=QA.+"} {
		if _, err := ParseExclusion(text); err == nil || strings.Contains(err.Error(), "RES") {
			t.Errorf("%s: the error is %v", text, err)
		}
	}
}

func TestParseExclusion_AcceptsOrdinaryTextWithTheSameCharacters(t *testing.T) {
	for tag, values := range map[string][]string{
		"StudyDescription": {
			"*50% dose*", "Dose 50%", "*dose 50 %", "NaCl 0.9%", "Stenosis >70%", "Phase 30-70%", "100%", "*Vol%*", "% stenosis*", "*Head, neck*", "Head, neck",
			"CT, head; without contrast*", "*with or without*", "OR *", "St. Mary*", "*Abd.*", "CT*Abd.*", "Abd.+Pelvis*", "[QA]*", "*(trial ?)", "Head^Routine (Adult)",
			"*w/o*", "C+", "T1+C*", "$$*", `c*\d*`, `QA*\DEMO*`, "QA?DEMO", "TEST?*",
		},
		"PatientName":     {"*Dr.*", "DOE^*", "*^JANE", "^*", "DOE,*", "DOE, J*", "*, MD", "O'BRIEN*"},
		"PatientID":       {"1.2.840.*", `RES-*\1.2.840.*`, "*.*", "RES_*", "RES.1*"},
		"AccessionNumber": {"2025.*", "A1.5"},
	} {
		for _, value := range values {
			if _, err := ParseExclusion(tag + "=" + value); err != nil {
				t.Errorf("%s=%s: %v", tag, value, err)
			}
		}
	}
}

func TestParseExclusion_AdvisesTwoPatternsForALiteralFullStop(t *testing.T) {
	for _, text := range []string{"PatientName=Dr.*", "PatientName=Prof. Dr.*", "StudyDescription=Abd.*Pelvis", `PatientID=QA*\RES.*`} {
		_, err := ParseExclusion(text)
		if err == nil || !strings.Contains(err.Error(), "Dr. and Dr.?* instead of Dr.*") || strings.Contains(err.Error(), "write ?") {
			t.Errorf("%s: the error is %v, want the two patterns, and no advice to write ?", text, err)
		}
	}
}

func TestParseExclusion_TheTwoAdvisedPatternsEqualTheLiteralOne(t *testing.T) {
	matches := func(parse func(string) (Pattern, error), text, name string) bool {
		pattern, err := parse("PatientName=" + text)
		if err != nil {
			t.Fatalf("%s is refused: %v", text, err)
		}
		return pattern.alternatives[0].test(name)
	}
	for _, name := range []string{"Dr.", "Dr.X", "Dr. Test^Phantom", "Dr", "Drake", "Dr Test", "Prof. Dr. Test"} {
		want := matches(ParseMatch, "Dr.*", name)
		if got := matches(ParseExclusion, "Dr.", name) || matches(ParseExclusion, "Dr.?*", name); got != want {
			t.Errorf("the advised patterns exclude %s: %t, want %t", name, got, want)
		}
	}
}

func TestParseExclusion_SaysThatAnAdvisedQuestionMarkMatchesMore(t *testing.T) {
	for _, text := range []string{
		"StudyDescription=*Thorax | Abdomen*", "StudyDescription=TRIAL%", "PatientName=^Anonymous", "StudyDescription=Abd.+", `StudyDescription=RES\d+`,
		"PatientID=A[1]", `PatientName="DOE"`, "PatientName=Fant\xf4me",
	} {
		_, err := ParseExclusion(text)
		if err == nil || !strings.Contains(err.Error(), "write ?") || !strings.Contains(err.Error(), "? matches any character, so check the effect with send --dry-run") {
			t.Errorf("%q: the error is %v, want the advice to write ? with its effect", text, err)
		}
	}
}
