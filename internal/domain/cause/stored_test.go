package cause

import (
	"encoding/json"
	"strings"
	"testing"
)

// These sentences are those that version 1.9.4 looks for.
const (
	releasedDrop       = "the study was dropped, and an earlier job of a user has failed since; a resend would send only these images, not the whole study"
	releasedUnknownJob = "a job ended or Orthanc stopped before the DICOMweb plugin reported which images the job sends; version 1.23 or newer of that plugin reports them in time"
)

func store(t *testing.T, c Cause) (stored string, restored Cause) {
	t.Helper()
	data, err := json.Marshal(c)
	if err != nil || json.Unmarshal(data, &stored) != nil || json.Unmarshal(data, &restored) != nil {
		t.Fatalf("%q is stored as %s: %v", c, data, err)
	}
	return stored, restored
}

func TestCause_KeepsTheBytesAndTheMeaningOfReleasedRecords(t *testing.T) {
	for text, kind := range map[string]Kind{
		releasedDrop: Dropped,
		"the job was paused when Orthanc stopped; " + releasedDrop: Dropped,
		"the token expired during the upload; " + releasedDrop:     TokenExpired | Dropped,
		releasedUnknownJob: UnknownJob,
		"Orthanc probably runs out of memory: it crashed 3 times":                                        OutOfMemory,
		"the job failed before it reached the archive":                                                   NoUpload,
		"the upload was cut off after 60 s, possibly by a gateway's time limit (STOW returned HTTP 504)": TimeLimit,
		"the archive's storage is full [] [of a later version]":                                          0,
	} {
		_, read := store(t, Text(text))
		if stored, _ := store(t, read); read != (Cause{kind, strings.Replace(text, releasedDrop, DroppedText, 1)}) || stored != text {
			t.Errorf("%q is read as %#v, and stored again as %q", text, read, stored)
		}
	}
}

func TestCause_ReleasesRecognizeARewordedSentence(t *testing.T) {
	for kind, isRecognized := range map[Kind]func(string) bool{
		Dropped:                        func(s string) bool { return strings.HasSuffix(s, releasedDrop) },
		Dropped | TimeLimit | ListFull: func(s string) bool { return strings.HasSuffix(s, releasedDrop) },
		UnknownJob:                     func(s string) bool { return s == releasedUnknownJob },
		OutOfMemory:                    func(s string) bool { return strings.HasPrefix(s, "Orthanc probably runs out of memory") },
		NoUpload:                       func(s string) bool { return strings.HasPrefix(s, "the job failed before it reached the archive") },
		TokenExpired:                   func(s string) bool { return strings.Contains(s, "the token expired during the upload") },
		TimeLimit:                      func(s string) bool { return strings.Contains(s, "a gateway's time limit") },
	} {
		stored, restored := store(t, Cause{kind, "other words"})
		if again, _ := store(t, restored); !isRecognized(stored) || restored.Kind != kind || len(again) > len(stored) {
			t.Errorf("kind %b is stored as %q, read as %b, and stored again as %q", kind, stored, restored.Kind, again)
		}
	}
}

// A kind with advice, but without a name, would lose that advice at a restart.
func TestTraits_EachKindSurvivesARestart(t *testing.T) {
	for _, row := range traits {
		cause := Cause{row.kind, "some words"}
		if _, restored := store(t, cause); restored.Kind != row.kind || row.name != "" && restored != cause {
			t.Errorf("%#v is restored as %#v; give the kind a name of its own", cause, restored)
		}
	}
}
