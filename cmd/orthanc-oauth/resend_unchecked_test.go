package main

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
	"orthanc-oauth/internal/testkit/waitfor"
)

// This file tests the resend after uploads that the sidecar has read only in part.

// uncheckedLab is a sidecarLab whose Orthanc reaches the sidecar over a line that can stall. Whether an upload of
// real size is read to its end would otherwise depend on the machine's speed.
type uncheckedLab struct {
	*sidecarLab
	stallsAfter atomic.Int64 // It is 0 while the line works.
}

// stallingLine passes on so much of a stalling upload that the sidecar sees its first images.
const stallingLine = 3 << 20

func startUncheckedLab(t *testing.T) *uncheckedLab {
	t.Helper()
	l := &uncheckedLab{sidecarLab: startSidecarLab(t)}
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	l.must(err)
	var relays sync.WaitGroup
	t.Cleanup(func() { listener.Close(); l.orthanc.Kill(); relays.Wait() })
	sidecar := strings.TrimPrefix(l.sidecar.Data.Base, "http://")
	relays.Go(func() {
		for near, err := listener.Accept(); err == nil; near, err = listener.Accept() {
			relays.Go(func() { l.relay(near, sidecar) })
		}
	})
	entry := fmt.Sprintf(`{"Url": "http://%s/pacs/", "Username": "orthanc", "Password": "password"}`, listener.Addr())
	_, err = l.orthanc.Do(t.Context(), http.MethodPut, "/dicom-web/servers/cloud", "application/json", strings.NewReader(entry))
	l.must(err)
	return l
}

func (l *uncheckedLab) relay(near net.Conn, address string) {
	defer near.Close()
	far, err := new(net.Dialer).DialContext(l.t.Context(), "tcp", address)
	if err != nil {
		return
	}
	defer far.Close()
	go io.Copy(near, far)
	if limit := l.stallsAfter.Load(); limit > 0 {
		io.CopyN(far, near, limit)
		io.Copy(io.Discard, near)
	} else {
		io.Copy(far, near)
	}
}

// studyOfSize returns a study whose images have 0.5 MB each.
func studyOfSize(number, images int) []idptest.Instance {
	study := proctest.SyntheticStudy(number, images)
	for i := range study {
		study[i].Raw = study[i].Encode(500_000)
	}
	return study
}

// failPartly runs a job that fails before the sidecar has read more than its first images.
func (l *uncheckedLab) failPartly(request map[string]any) {
	l.t.Helper()
	l.failPartlyWith(http.StatusInsufficientStorage, request)
}

func (l *uncheckedLab) failPartlyWith(status int, request map[string]any) {
	l.t.Helper()
	l.stallsAfter.Store(stallingLine)
	defer l.stallsAfter.Store(0)
	l.failWith(func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).EnableFullDuplex()
		if status == http.StatusBadRequest { // A response before the first byte cannot be about the images.
			io.CopyN(io.Discard, r.Body, 1)
		}
		w.Header().Set("Connection", "close")
		w.WriteHeader(status)
	})
	defer l.failWith(nil)
	if l.orthanc.Post(l.t.Context(), "/dicom-web/servers/cloud/stow", request, nil) == nil {
		l.t.Fatal("the job has succeeded")
	}
}

// jobsNameImages reports whether this Orthanc's DICOMweb plugin is 1.18 or newer.
func (l *uncheckedLab) jobsNameImages() bool {
	var jobs []orthanc.Job
	l.must(l.orthanc.Get(l.t.Context(), "/jobs?expand", &jobs))
	return slices.ContainsFunc(jobs, func(j orthanc.Job) bool { return len(j.Content.Resources.Instances) > 0 })
}

// forgetJobs pushes all jobs out of Orthanc's history.
func (l *uncheckedLab) forgetJobs(study string) {
	for range 11 {
		_, err := l.orthanc.Do(l.t.Context(), http.MethodGet, "/studies/"+study+"/archive", "", nil)
		l.must(err)
	}
}

// answer runs resend at a terminal, and checks its exit code and how many images it has sent.
func (l *sidecarLab) answer(typed string, code, images int, texts ...string) {
	l.t.Helper()
	keyboard, terminal := openPTY(l.t)
	fmt.Fprint(keyboard, typed)
	var out strings.Builder
	l.expectImages("resend at a terminal", images, func() {
		got := run(l.commandLine("resend"), terminal, &out, &out)
		wantTexts(l.t, commandResult{code: got, out: out.String()}, code, texts...)
	})
}

func TestResend_EndsAnOutageOfRealSizeAndSendsNothingThatNobodyChose(t *testing.T) {
	t.Parallel()
	l := startUncheckedLab(t)
	large := l.store(l.orthanc, studyOfSize(1, 300))
	further, err := l.orthanc.ImportInstances(t.Context(), proctest.SyntheticStudy(2, 3))
	l.must(err)
	unchosen := l.store(l.orthanc, proctest.SyntheticStudy(3, 1))
	l.failPartly(resources(large, further[0].ID, further[1].ID))
	l.run("unsent --state lost", exitOK, 0, "no unsent studies")
	l.run("unsent --state unchecked", exitOK, 0, "only partly read")
	if got := runCommand(t, "", "status", "--sidecar="+l.fleet.Dir()+"/sidecar.json"); !strings.Contains(unwrapped(got.out), "At least 1 study (") {
		t.Errorf("status takes the images that were read for all:\n%s", got.out)
	}
	if l.jobsNameImages() {
		l.run("resend", exitOK, 302, "2 studies have arrived", "no further study")
		l.wantList()
		return
	}
	l.run("resend", exitFailed, 0, "its job may have had only a part")
	l.run("resend --yes", exitFailed, 300, "stays unchecked", further[0].ParentStudy, unchosen, "send cloud --from FILE --dry-run")
	l.answer("n\n", exitFailed, 0, "none of them belongs in pacs", "Yes sends NOTHING and ends the check; no keeps it open")
	l.wantList("0")
	l.answer("y\n", exitOK, 0)
	l.wantList()
}

func TestResend_GivesNoAllClearWhileADeclinedStudyIsUnsent(t *testing.T) {
	t.Parallel()
	l := startUncheckedLab(t)
	study := l.store(l.orthanc, studyOfSize(1, 20))
	l.failPartly(resources(study))
	l.forgetJobs(study)
	got := runCommand(t, "", l.commandLine("resend")...)
	wantTexts(t, got, exitFailed, "1 study has not arrived (not confirmed by you")
	if strings.Contains(unwrapped(got.out), "no further study") {
		t.Errorf("resend says that nothing is left to send:\n%s", got.out)
	}
	l.answer("n\n", exitFailed, 0, "1 study has not arrived (you have declined", "Yes sends these images; no leaves them in the list")
}

func TestResend_EndsTheEntryOfAKillDuringAnUploadByItsComparison(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	study := l.store(l.orthanc, proctest.SyntheticStudy(1, 3))
	sidecar := l.sidecar
	l.failWith(func(http.ResponseWriter, *http.Request) {
		<-time.After(2 * time.Second) // An upload of this length may have been cancelled unseen.
		sidecar.Kill()
	})
	if l.orthanc.Post(t.Context(), "/dicom-web/servers/cloud/stow", resources(study), nil) == nil {
		t.Fatal("the job has succeeded")
	}
	l.failWith(nil)
	l.startAgain()
	l.run("unsent --state lost", exitOK, 0, "no unsent studies")
	l.store(l.archive, proctest.SyntheticStudy(1, 3))
	l.run("resend", exitOK, 0)
	l.wantList()
}

// The job has 20 of the study's 22 images, and the archive has stored the first.
func TestResend_KeepsToTheImagesOfAJobAfterARunThatSentNothing(t *testing.T) {
	t.Parallel()
	for name, selectsStudy := range map[string]bool{"all studies": false, "one study": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := startUncheckedLab(t)
			images := studyOfSize(1, 22)
			stored, err := l.orthanc.ImportInstances(t.Context(), images)
			l.must(err)
			var chosen []string
			for _, image := range stored[:20] {
				chosen = append(chosen, image.ID)
			}
			l.store(l.archive, images[:1])
			l.failPartly(resources(chosen...))
			l.run("resend", exitFailed, 0, "ALREADY IN THE ARCHIVE")
			command := "resend --yes"
			if selectsStudy {
				command = "unsent resend --yes --study " + stored[0].ParentStudy
			}
			if l.jobsNameImages() {
				l.run(command, exitOK, 20, "1 study has arrived")
			} else {
				l.run(command, exitOK, 22, "its job may have had only a part")
			}
			l.run("resend", exitOK, 0)
			l.wantList()
		})
	}
}

func TestResend_OfOneStudySendsNothingOfItsDroppedJob(t *testing.T) {
	t.Parallel()
	l := startUncheckedLab(t)
	stored, err := l.orthanc.ImportInstances(t.Context(), studyOfSize(1, 41))
	l.must(err)
	var ids []string
	for _, image := range stored {
		ids = append(ids, image.ID)
	}
	study := stored[0].ParentStudy
	l.failPartly(resources(ids[:20]...))
	l.run("unsent drop --study "+study, exitOK, 0)
	l.failJob(resources(ids[20]))
	l.run("unsent resend --study "+study, exitOK, 0, "1 held study was not sent")
	l.run("unsent resend --study "+study, exitOK, 1)

	l.failPartly(resources(ids[21:]...))
	l.run("unsent resend --study "+study, exitOK, 0, "1 held study was not sent")
	if l.jobsNameImages() {
		l.run("unsent resend --study "+study, exitOK, 20)
		l.run("resend --yes", exitOK, 0)
		l.wantList()
	} else {
		l.run("unsent resend --yes --study "+study, exitOK, l.countListedImages(study))
	}
}

func TestResend_ComparesPriorsButNoStudyThatArrivedAfterTheFailure(t *testing.T) {
	t.Parallel()
	l := startUncheckedLab(t)
	study := l.store(l.orthanc, studyOfSize(1, 20))
	prior := l.store(l.orthanc, withPatient(proctest.SyntheticStudy(2, 1), "Canary1"))
	other := l.store(l.orthanc, proctest.SyntheticStudy(3, 1))
	l.failPartly(resources(study, prior))
	l.forgetJobs(other)
	l.must(l.orthanc.Post(t.Context(), "/dicom-web/servers/cloud/stow", resources(study), nil))
	l.wantList("0")
	l.store(l.archive, proctest.SyntheticStudy(3, 1))
	l.run("resend --yes", exitFailed, 0, "it lacks 1 study", prior+" ", "as in a failed upload")

	l.store(l.archive, withPatient(proctest.SyntheticStudy(2, 1), "Canary1"))
	l.store(l.orthanc, proctest.SyntheticStudy(4, 1))
	l.restart(func(page string) string { // The failure moves into the past, before the last study has arrived.
		return regexp.MustCompile(`"failed_at":"[^"]*"`).ReplaceAllString(page, `"failed_at":"2020-01-01T00:00:00Z"`)
	})
	l.run("resend", exitOK, 0, "no further study")
	l.wantList()
}

func TestResend_SendsNoStudyOfAJobThatIsDroppedOrHeld(t *testing.T) {
	t.Parallel()
	l := startUncheckedLab(t)
	dropped := l.store(l.orthanc, studyOfSize(1, 20))
	held := l.store(l.orthanc, proctest.SyntheticStudy(2, 1))
	l.failPartly(resources(dropped, held))
	l.failJob(map[string]any{"Resources": []string{held}, "HttpHeaders": map[string]string{"X-Tenant": "trial"}})
	// Without Orthanc's login, only the list knows of the drop.
	wantTexts(t, runCommand(t, "", "unsent", "drop", "--study", dropped, "--force", "--sidecar="+l.fleet.Dir()+"/sidecar.json", "--orthanc", l.orthanc.Base), exitOK, "dropped 1 study")
	l.expectImages("resend", 0, func() { runCommand(t, "", l.commandLine("resend --yes")...) })
	l.run("unsent drop --study "+held, exitOK, 0)
	l.run("resend --yes", exitOK, 0)
	l.wantList()
}

func TestResend_BelievesAConfirmedJobWhateverTheArchiveLists(t *testing.T) {
	t.Parallel()
	for name, status := range map[string]int{"lists nothing": http.StatusNoContent, "forbids queries": http.StatusForbidden} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := startUncheckedLab(t)
			l.queryStatus.Store(int64(status))
			study := l.store(l.orthanc, studyOfSize(1, 20))
			l.failPartly(resources(study))
			if status == http.StatusForbidden {
				l.run("resend", exitFailed, 0, "cannot be asked")
			}
			l.run("resend --yes", exitOK, 20, "1 study has arrived")
			l.wantList()
		})
	}
}

func TestResend_AsksBeforeItRepeatsImagesThatTheArchiveLists(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	study := l.store(l.orthanc, proctest.SyntheticStudy(1, 3))
	l.store(l.archive, proctest.SyntheticStudy(1, 3)[1:])
	l.failJob(resources(study))
	l.run("resend", exitFailed, 0, "ALREADY IN THE ARCHIVE MISSING", "2 images 1 image")
	l.wantList(study + " 3")
	l.answer("n\n", exitOK, 1, "Yes sends them again; no sends no second copy")
	l.wantList()
	l.failJob(resources(study))
	l.answer("y\n", exitOK, 3)
	l.wantList()
}

func TestResend_EndsTheUncheckedEntryAfterAKill(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	study := l.store(l.orthanc, proctest.SyntheticStudy(1, 1))
	l.sidecar.Kill()
	l.restart(func(page string) string { return page })
	l.run("resend --yes", exitFailed, 0, study, "send cloud")
	l.store(l.archive, proctest.SyntheticStudy(1, 1))
	l.run("resend", exitOK, 0)
	l.wantList()
}

func TestCommands_FindAStudyThatIsListedUnderAnotherID(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	images := proctest.SyntheticStudy(1, 2)
	for i := range images {
		images[i].PatientID = "\xb0\xb1-1002" // These are Cyrillic letters.
		first := "\x08\x00\x16\x00UI"
		images[i].Raw = []byte(strings.Replace(string(images[i].Encode(16)), first, "\x08\x00\x05\x00CS\x0a\x00ISO_IR 144"+first, 1))
	}
	study := l.store(l.orthanc, images)
	l.failJob(map[string]any{"Resources": []string{study}, "HttpHeaders": map[string]string{"X-Tenant": "trial"}})
	l.must(l.orthanc.AwaitStable(t.Context(), study))
	if list := runCommand(t, "", l.commandLine("unsent --details")...).out; strings.Contains(list, study) || !strings.Contains(list, "2026-01-01") {
		t.Errorf("the study should be listed under another ID, but with its date:\n%s", list)
	}
	l.expectImages("send", 0, func() {
		wantTexts(t, runCommand(t, "", "send", "cloud", "--all", "--yes", l.orthanc.Base, "--user", "alice", "--password-file", l.passwordFile), exitFailed, "held by the sidecar")
	})
	l.run("unsent drop --study "+study, exitOK, 0, "dropped 1 study")
	l.wantList()
}

func TestResend_RemembersTheStudiesOfAJobThatOrthancForgets(t *testing.T) {
	t.Parallel()
	l := startUncheckedLab(t)
	first := l.store(l.orthanc, studyOfSize(1, 20))
	second := l.store(l.orthanc, proctest.SyntheticStudy(2, 3))
	l.failPartly(resources(first, second))
	if !l.jobsNameImages() {
		l.answer("y\ny\n", exitOK, 20, "1 missing study stays out of the archive", "check them with verify")
		return
	}
	l.failWith(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInsufficientStorage) })
	l.run("resend --yes", exitFailed, 0)
	l.failWith(nil)
	l.forgetJobs(second)
	l.run("unsent", exitOK, 0, second)
	l.run("resend --yes", exitOK, 23, "2 studies have arrived")
	l.wantList()
}

func TestResend_WaitsForTheJobOfAKilledResend(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	study := l.store(l.orthanc, proctest.SyntheticStudy(1, 3))
	l.failJob(resources(study))
	hasBegun, mayEnd := make(chan struct{}), make(chan struct{})
	l.failWith(func(w http.ResponseWriter, _ *http.Request) {
		l.failWith(nil)
		close(hasBegun)
		<-mayEnd
		w.WriteHeader(http.StatusInsufficientStorage)
	})
	killed := exec.CommandContext(t.Context(), os.Getenv("ORTHANC_OAUTH_BINARY"), l.commandLine("resend --yes")...)
	l.must(killed.Start())
	<-hasBegun
	l.must(killed.Process.Kill())
	_ = killed.Wait()
	out := &watchedText{text: "Another run of this command has left a job", seen: sync.OnceFunc(func() { close(mayEnd) })}
	defer out.seen()
	l.expectImages("resend", 3, func() {
		code := run(l.commandLine("resend --yes"), strings.NewReader(""), out, out)
		wantTexts(t, commandResult{code: code, out: out.String()}, exitOK, out.text)
	})
}

// watchedText calls seen when a text is written to it.
type watchedText struct {
	strings.Builder
	text string
	seen func()
}

func (w *watchedText) Write(p []byte) (int, error) {
	if strings.Contains(string(p), w.text) {
		w.seen()
	}
	return w.Builder.Write(p)
}

func TestResend_AfterAKillAsksForNoOriginalIfTheArchiveMayGetOnlyCopies(t *testing.T) {
	t.Parallel()
	l := startSidecarLab(t)
	original := l.store(l.orthanc, proctest.SyntheticStudy(1, 1))
	l.must(l.orthanc.Post(t.Context(), "/studies/"+original+"/anonymize", struct{}{}, nil))
	l.sidecar.Kill()
	l.restart(func(page string) string { return page })
	l.run("resend --yes", exitFailed, 0, "whether this archive gets those or the originals", "--anonymized=false", "acknowledge")
}

func TestResend_OfTheUnknownStudySendsNoStudyThatWasDroppedEarlier(t *testing.T) {
	t.Parallel()
	l := startUncheckedLab(t)
	dropped := l.store(l.orthanc, proctest.SyntheticStudy(2, 1))
	l.failJob(resources(dropped))
	l.run("unsent drop --study "+dropped, exitOK, 0)
	wanted := l.store(l.orthanc, studyOfSize(1, 20))
	l.failPartly(resources(wanted, dropped))
	if l.jobsNameImages() { // The unchecked entry has to outlast the studies of its job.
		l.run("unsent resend --study unknown", exitFailed, 0, "stays unchecked")
	}
	l.run("unsent resend --yes --study "+wanted, exitOK, 20)
	l.run("unsent resend --study unknown", exitOK, 0, "no further study")
}

// failJobOfThreeStudies returns the studies of a job of which the list has only the first. The others have 3 and 2 images.
func (l *uncheckedLab) failJobOfThreeStudies() (listed, second, third string) {
	l.t.Helper()
	listed = l.store(l.orthanc, studyOfSize(1, 20))
	second = l.store(l.orthanc, proctest.SyntheticStudy(2, 3))
	third = l.store(l.orthanc, proctest.SyntheticStudy(3, 2))
	l.failPartly(resources(listed, second, third))
	return listed, second, third
}

func TestResend_HoldsTheRestOfADroppedJobWithoutAYes(t *testing.T) {
	t.Parallel()
	l := startUncheckedLab(t)
	_, second, third := l.failJobOfThreeStudies()
	l.run("unsent drop --all", exitOK, 0, "dropped 1 study")
	if !l.jobsNameImages() {
		l.run("resend --yes", exitFailed, 0, "it lacks 2 studies")
		return
	}
	l.run("resend", exitFailed, 0, "another study of its job was dropped", "2 studies have not arrived (held")
	l.wantList("0", second+" 0 cancelled", third+" 0 cancelled")
	l.run("resend --yes", exitFailed, 0, "2 held studies were not sent")
	l.run("unsent resend --study "+second, exitOK, 3)
	l.run("unsent drop --study "+third, exitOK, 0)
	l.run("resend", exitOK, 0, "no further study")
	l.wantList()
}

func TestResend_SendsTheRestOfADroppedJobAfterAYes(t *testing.T) {
	t.Parallel()
	l := startUncheckedLab(t)
	l.failJobOfThreeStudies()
	l.run("unsent drop --all", exitOK, 0)
	if l.jobsNameImages() {
		l.answer("y\n", exitOK, 5, "another study of its job was dropped", "2 studies have arrived")
	} else {
		l.answer("y\n", exitOK, 0, "2 missing studies stay out")
	}
	l.wantList()
}

func TestResend_AsksAboutTheRestOfAJobWhoseDroppedStudyHasFailedAgain(t *testing.T) {
	t.Parallel()
	l := startUncheckedLab(t)
	dropped, _, _ := l.failJobOfThreeStudies()
	l.run("unsent drop --all", exitOK, 0)
	l.failPartly(resources(dropped))
	l.run("resend", exitFailed, 0, "1 held study was not sent")
}

func TestResend_AsksNothingAboutAJobWithoutADroppedStudy(t *testing.T) {
	t.Parallel()
	l := startUncheckedLab(t)
	dropped := l.store(l.orthanc, studyOfSize(4, 20))
	l.failPartly(resources(dropped))
	l.failJobOfThreeStudies()
	l.run("unsent drop --study "+dropped, exitOK, 0)
	if l.jobsNameImages() {
		l.run("resend", exitOK, 25, "3 studies have arrived")
		l.wantList()
	} else {
		l.run("resend", exitFailed, 0, "its job may have had only a part")
	}
}

func TestDrop_WithholdsAStudyThatOnlyAFailedJobNames(t *testing.T) {
	t.Parallel()
	l := startUncheckedLab(t)
	_, second, third := l.failJobOfThreeStudies()
	unrelated := l.store(l.orthanc, proctest.SyntheticStudy(4, 1))
	l.run("unsent drop --study "+unrelated, exitFailed, 0, "is not in the list")
	if !l.jobsNameImages() {
		return
	}
	wantTexts(t, runCommand(t, "", "unsent", "drop", "--withhold", "--study", second, "--sidecar="+l.fleet.Dir()+"/sidecar.json", "--orthanc", l.orthanc.Base), exitFailed, "was not withheld", "requires a login")
	unlisted := runCommand(t, "", l.commandLine("unsent drop --study "+second)...)
	wantTexts(t, unlisted, exitFailed, "is not in the list")
	wantTexts(t, pasteWithholdCommand(t, unlisted), exitOK, "withheld study "+second)
	l.must(l.orthanc.Post(t.Context(), "/dicom-web/servers/cloud/stow", resources(third), nil))
	l.run("unsent drop --study "+third, exitFailed, 0, "is not in the list")
	l.run("resend", exitOK, 20, "1 study has arrived")
	l.wantList()
	l.must(l.orthanc.AwaitStable(t.Context(), unrelated))
	if ids := l.expect("cloud --ids", exitFailed).out; strings.Contains(ids, second) {
		t.Errorf("verify offers the dropped study: %s", ids)
	}
}

func TestResend_KeepsToTheImagesOfAJobAfterItsUncheckedEntryIsAcknowledged(t *testing.T) {
	t.Parallel()
	l := startUncheckedLab(t)
	stored, err := l.orthanc.ImportInstances(t.Context(), studyOfSize(1, 22))
	l.must(err)
	var chosen []string
	for _, image := range stored[:20] {
		chosen = append(chosen, image.ID)
	}
	l.failPartly(resources(append(chosen, l.store(l.orthanc, proctest.SyntheticStudy(2, 1)))...))
	l.run("unsent acknowledge --state unchecked", exitOK, 0)
	if l.jobsNameImages() {
		l.run("resend", exitOK, 20, "1 study has arrived")
		l.wantList()
	} else {
		l.run("resend", exitFailed, 0, "its job may have had only a part")
	}
}

// failWhileKilled runs a job between a kill of the sidecar and its next start.
func (l *sidecarLab) failWhileKilled(request map[string]any) {
	l.t.Helper()
	l.sidecar.Kill()
	l.failJob(request)
	l.restart(func(page string) string { return page })
}

func TestResend_OffersAJobThatHasFailedWhileTheSidecarWasDown(t *testing.T) {
	t.Parallel()
	for name, consents := range map[string]bool{"yes": true, "no answer": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := &uncheckedLab{sidecarLab: startSidecarLab(t)}
			images, err := l.orthanc.ImportInstances(t.Context(), proctest.SyntheticStudy(1, 3))
			l.must(err)
			study := images[0].ParentStudy
			unchosen := l.store(l.orthanc, proctest.SyntheticStudy(2, 1))
			l.failWhileKilled(resources(images[0].ID, images[1].ID))
			switch {
			case !l.jobsNameImages():
				l.run("resend --yes", exitFailed, 0, "it lacks 2 studies")
			case consents:
				l.run("resend --yes", exitFailed, 2, "its own HttpHeaders", "1 study has arrived", unchosen)
				l.wantList("0")
			default:
				l.run("resend", exitFailed, 0, "its own HttpHeaders", "1 study has not arrived (held", "it lacks 2 studies", unchosen)
				l.wantList("0", study+" 0 cancelled")
				l.run("resend --yes", exitFailed, 0, "1 held study was not sent")
				l.run("unsent resend --study "+study, exitOK, 2)
			}
		})
	}
}

func TestResend_AfterAKillOffersNoJobThatTheSidecarHasSeen(t *testing.T) {
	t.Parallel()
	l := startUncheckedLab(t)
	ordinary := l.store(l.orthanc, proctest.SyntheticStudy(1, 2))
	tenant := l.store(l.orthanc, studyOfSize(2, 20))
	unseen := l.store(l.orthanc, proctest.SyntheticStudy(3, 1))
	l.failJob(resources(ordinary))
	l.failPartly(map[string]any{"Resources": []string{tenant, unseen}, "HttpHeaders": map[string]string{"X-Tenant": "trial"}})
	waitfor.Success(t, waitfor.HangTimeout, func() (err error) { // The kill must not lose the last failure.
		err = errors.New("the failure is not stored")
		files, _ := filepath.Glob(l.fleet.Dir() + "/sidecar.state/*.json")
		for _, file := range files {
			if text, _ := os.ReadFile(file); strings.Contains(string(text), tenant) {
				err = nil
			}
		}
		return err
	})
	l.sidecar.Kill()
	l.restart(func(page string) string { return page })
	l.run("resend --yes", exitFailed, 2, "1 study has arrived", "it lacks 1 study", unseen)
}
