package main

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/testkit/proctest"
)

func rejectImages(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	w.WriteHeader(http.StatusBadRequest)
}

// Depending on the DICOMweb plugin, either the engine or the proxy's list has the rejected image.
func TestDrop_GivesUpARejectedImageAndWithholdsTheStudyOnlyWithTheFlag(t *testing.T) {
	t.Parallel()
	l := startSendLab(t, true)
	l.setIntercept(func(w http.ResponseWriter, r *http.Request, _ string) bool {
		if r.Method == http.MethodPost {
			rejectImages(w, r)
		}
		return r.Method == http.MethodPost
	})
	rejectFirstImage := func(number, size int) string {
		images, err := l.orthanc.ImportInstances(t.Context(), proctest.SyntheticStudy(number, size))
		l.must(err)
		study := images[0].ParentStudy
		l.must(l.orthanc.AwaitStable(t.Context(), study))
		l.must(l.orthanc.Post(t.Context(), "/dicom-web/servers/archive/stow", map[string]any{"Resources": []string{images[0].ID}, "Synchronous": false}, nil))
		l.awaitUnsent(map[string]string{study: "held refused"})
		return study
	}
	givenUp := rejectFirstImage(1, 4)
	// Two Orthancs on one database get the first drop at the same time.
	sameOrthanc := strings.Replace(l.orthanc.Base, "127.0.0.1", "localhost", 1)
	if got := l.operate("unsent drop --study " + givenUp + " " + sameOrthanc); strings.Contains(got.out, "is withheld") {
		t.Errorf("the first drop says:\n%s", got.out)
	}
	wantTexts(t, l.operate("unsent drop --state held --study "+givenUp), exitFailed, "no unsent study matches")
	wantTexts(t, l.operate("unsent drop --server other --study "+givenUp), exitFailed)
	wantTexts(t, l.operate("unsent drop --study "+givenUp), exitFailed, "no unsent study matches", "unsent drop --study "+givenUp+" --withhold")
	withheld := rejectFirstImage(2, 3)
	dropped := l.operate("unsent drop --all")
	wantTexts(t, dropped, exitOK, "the other and later images are sent unless")
	wantTexts(t, pasteWithholdCommand(t, dropped), exitOK, "withheld study "+withheld+" from every server")
	wantTexts(t, l.operate("unsent drop --study "+withheld), exitFailed, "no unsent study matches")
	rejectFirstImage(3, 1)
	wantTexts(t, l.operate("unsent drop --all"), exitOK, "dropped 1 study")

	l.intercept.Store(nil)
	l.expect("archive --all", exitFailed, givenUp+" missing 3 of 4, and 1 dropped", "2 dropped")
	if got := l.expect("archive --all --ids", exitFailed); got.out != givenUp+"\n" {
		t.Errorf("the missing studies are %q", got.out)
	}
	l.uploadedImages.Store(0)
	l.expectSend("--all --yes", exitOK, 3)
	l.expect("archive --all --dropped", exitOK, givenUp+" dropped 0 of 4, and 1 dropped", "0 in the archive", "Images: 3 of 8", "3 dropped")

	// Another image of the study does not revive the given-up one, but a corrected copy of it does.
	for _, step := range []struct{ image, sent int64 }{{image: 1, sent: 0}, {image: 0, sent: 1}} {
		_, err := l.orthanc.ImportInstances(t.Context(), proctest.SyntheticStudy(1, 4)[step.image:step.image+1])
		l.must(err)
		l.must(l.orthanc.AwaitStable(t.Context(), givenUp))
		l.expectSend("--all --yes", exitOK, step.sent)
	}
}
