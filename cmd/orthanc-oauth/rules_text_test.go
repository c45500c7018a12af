package main

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"

	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// storeWithName stores a stable study of one image. The character set must have an even length.
func (l *sendLab) storeWithName(number int, characterSet, name string) string {
	l.t.Helper()
	image := proctest.SyntheticStudy(number, 1)[0]
	image.PatientName = name
	const classHeader = "\x08\x00\x16\x00UI" // SpecificCharacterSet precedes the SOP class.
	element := append(binary.LittleEndian.AppendUint16([]byte("\x08\x00\x05\x00CS"), uint16(len(characterSet))), characterSet+classHeader...)
	image.Raw = bytes.Replace(image.Encode(16), []byte(classHeader), element, 1)
	id := l.store(l.orthanc, []idptest.Instance{image})
	l.must(l.orthanc.AwaitStable(l.t.Context(), id))
	return id
}

func TestRules_FindTextThatOrthancDoesNotShow(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, true)
	const twoSets = `ISO 2022 IR 13\ISO 2022 IR 87 `
	verdicts := map[string]admin.Verdict{
		l.storeWithName(1, twoSets, "Yamada=\x1b$B;3ED\x1b(J"):                 admin.VerdictLeftOut,
		l.storeWithName(2, "ISO_IR 203", "Fant\xf4me"):                         admin.VerdictLeftOut,
		l.storeWithName(3, "ISO_IR 100", "Research"+strings.Repeat("x", 300)):  admin.VerdictLeftOut,
		l.storeWithName(4, twoSets, "Tarou=\x1b$BB@O:\x1b(J"):                  admin.VerdictSelected,
		l.storeWithName(5, "ISO_IR 203", ""):                                   admin.VerdictSelected,
		l.storeWithName(6, `ISO 2022 IR 6\ISO 2022 IR 87`, "\x8e\x52\x93\x63"): admin.VerdictUnreadable,
	}
	patterns := []string{"PatientName=山田", "PatientName=Fantôme", "PatientName=Research*"}
	l.expectSend("--all --yes --exclude "+strings.Join(patterns, " --exclude "), exitInconclusive, 2, "1 study, not checked", "character set")

	l.setRules(map[string]any{"Exclude": patterns})
	for study, want := range verdicts {
		var got struct {
			Data struct{ Verdict admin.Verdict }
		}
		l.must(l.orthanc.Get(t.Context(), "/dicomweb-oauth/servers/archive/verdict?study="+study, &got))
		if got.Data.Verdict != want {
			t.Errorf("the plugin's verdict on %s is %s, want %s", study, got.Data.Verdict, want)
		}
	}
}
