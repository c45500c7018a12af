//go:build chaos

package forward

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

var decisionsFlag = flag.Int("forward.decisions", 20, "number of drops and cancels")

const (
	// decisionDelay is how long a drop or a cancel may take to reach the other Orthanc.
	decisionDelay = 5 * time.Second
	// withholdWorkers lets each Orthanc have two jobs of the plugin open.
	withholdWorkers = 4
)

// decision is a drop or a cancel that an Orthanc has confirmed.
type decision struct {
	name   string
	at     time.Time
	images []idptest.Instance
	// missing holds the UIDs that the archive did not have at that time.
	missing []string
}

// withholding drops and cancels studies that two Orthancs are sending over a slow line.
type withholding struct {
	*site
	archive   *stow.Archive
	members   []*member
	studies   int
	userJobs  []string
	wanted    []idptest.Instance
	decisions []decision
}

func TestLine_AWithheldStudyIsNotSent(t *testing.T) {
	t.Parallel()
	w := &withholding{site: newSite(t)}
	w.archive = w.AddServer(server, true)
	w.addLine(w.archive.URL, stow.Limits{})
	names := []string{"orthanc-1"}
	if !*debian12Flag {
		w.StartDatabase()
		names = append(names, "orthanc-2")
	}
	for _, name := range names {
		m := w.newMember(name, map[string]any{"ConcurrentJobs": withholdWorkers, "JobsHistorySize": 100})
		m.Start()
		w.members = append(w.members, m)
	}
	defer w.judge()
	for len(w.decisions) < *decisionsFlag {
		w.withholdStudy(len(w.decisions)%2 == 1)
	}
	time.Sleep(time.Minute) // A study that was listed again would be resent by now.
	must(t, w.archive.CheckHas(testsite.UIDs(w.wanted)))
	list, err := w.members[0].Unsent()
	must(t, err)
	for _, entry := range list.Studies {
		if entry.Hold != "cancelled" {
			t.Errorf("a study is still listed: %+v", entry)
		}
	}
}

func (w *withholding) anyMember() *member { return w.members[rand.IntN(len(w.members))] }

func (w *withholding) newStudy(size int) []idptest.Instance {
	w.studies++
	return withPixels(proctest.SyntheticStudy(w.studies, size), ctImageBytes)
}

// withholdStudy has a study arrive in several series, faster than the line can take them, and drops or cancels it
// at a random moment. Other studies are sent before and after it.
func (w *withholding) withholdStudy(isCancel bool) {
	const series, seriesSize = 4, 20
	t := w.T
	other := w.newStudy(6)
	otherID := store(t, w.anyMember(), other)[0].ParentStudy
	w.wanted = append(w.wanted, other...)
	w.awaitIdle()

	images := w.newStudy(1 + series*seriesSize)
	study := w.listImage(images[0])
	for _, m := range w.members {
		w.occupyWorkers(m, otherID)
	}
	for part := range slices.Chunk(images[1:], seriesSize) {
		store(t, w.anyMember(), part)
		w.awaitDue()
	}
	if rand.IntN(2) == 0 { // Either Orthanc may then have a resend job. It is too late if the retry has succeeded.
		_ = w.anyMember().Post(t.Context(), "/dicomweb-oauth/unsent/resend", admin.UnsentSelection{Study: study, State: "waiting"}, nil)
	}
	time.Sleep(rand.N(scaled(4 * time.Second)))

	decide := w.drop
	if isCancel {
		decide = w.cancel
	}
	missing := slices.DeleteFunc(testsite.UIDs(images), w.archive.Has)
	if name, at := decide(study); name == "" {
		w.wanted = append(w.wanted, images...)
	} else {
		w.decisions = append(w.decisions, decision{name, at, images, missing})
	}
	w.awaitIdle()
}

// listImage has the first image of a study fail, because a plain drop needs a listed study. It returns the study's id.
func (w *withholding) listImage(image idptest.Instance) string {
	w.archive.SetMode(w.T, stow.BadGateway)
	defer w.archive.SetMode(w.T, stow.Healthy)
	study := store(w.T, w.anyMember(), []idptest.Instance{image})[0].ParentStudy
	testsite.Await(w.T, time.Minute, func() error {
		for _, m := range w.members { // If searches are slow, one Orthanc may take minutes to see the other's entry.
			list, err := m.Unsent()
			if err != nil || slices.ContainsFunc(list.Studies, func(s diagnosis.UnsentStudy) bool { return s.Study == study }) {
				return err
			}
		}
		return errors.New("the study is not listed")
	})
	return study
}

// occupyWorkers submits jobs of a user, behind which those of the plugin have to wait in Orthanc's queue.
func (w *withholding) occupyWorkers(m *member, study string) {
	for range rand.IntN(2) * (withholdWorkers - rand.IntN(2)) {
		job, err := m.Submit(w.T.Context(), server, study)
		must(w.T, err)
		w.userJobs = append(w.userJobs, job)
	}
}

// awaitDue waits until both Orthancs have seen the last images, and those are due. A drop takes no others.
func (w *withholding) awaitDue() {
	time.Sleep(time.Second)
	for _, m := range w.members {
		testsite.Await(w.T, time.Minute, func() error {
			status, err := m.queue(server)
			if err == nil && status.ArrivingStudies > 0 {
				err = errors.New("a study is still arriving")
			}
			return err
		})
	}
}

func (w *withholding) awaitIdle() {
	w.awaitDue()
	testsite.Await(w.T, catchUpTimeout, func() error { return w.archive.CheckHas(testsite.UIDs(w.wanted)) })
	for _, m := range w.members {
		m.awaitQueued(server, 0)
		testsite.Await(w.T, catchUpTimeout, m.CheckIdle)
	}
}

// drop returns no name if the chosen Orthanc does not list the study.
func (w *withholding) drop(study string) (name string, at time.Time) {
	m := w.anyMember()
	var response struct{ Data admin.UnsentResult }
	if err := m.Post(w.T.Context(), "/dicomweb-oauth/unsent/drop", admin.UnsentSelection{Study: study}, &response); err != nil {
		w.T.Logf("no drop: %v", err)
		return "", time.Time{}
	}
	mayArrive := strings.Contains(response.Data.Summary, "may still arrive")
	return fmt.Sprintf("drop on %s (warned: %v)", m.Identifier, mayArrive), time.Now()
}

// cancel returns no name if the plugin has no open job, or if that has ended first.
func (w *withholding) cancel(string) (name string, at time.Time) {
	type job struct {
		ID     string
		State  orthanc.JobState
		member *member
	}
	var open []job
	for _, m := range w.members {
		var jobs []job
		must(w.T, m.Get(w.T.Context(), "/jobs?expand", &jobs))
		for _, j := range jobs {
			if j.member = m; !(&orthanc.Job{State: j.State}).HasEnded() && !slices.Contains(w.userJobs, j.ID) {
				open = append(open, j)
			}
		}
	}
	if len(open) == 0 {
		return "", time.Time{}
	}
	j := open[rand.IntN(len(open))]
	name = fmt.Sprintf("cancel of a %s job on %s", strings.ToLower(string(j.State)), j.member.Identifier)
	must(w.T, j.member.Post(w.T.Context(), "/jobs/"+j.ID+"/cancel", struct{}{}, nil))
	at = time.Now()
	var latest orthanc.Job
	testsite.Await(w.T, catchUpTimeout, func() error {
		if err := j.member.Get(w.T.Context(), "/jobs/"+j.ID, &latest); err != nil || latest.HasEnded() {
			return err
		}
		return errors.New("the cancelled job does not end")
	})
	if !latest.IsCancelled() {
		return "", time.Time{}
	}
	return name, at
}

// judge forbids late uploads, and reports how often images got through in the ways that the manual names.
func (w *withholding) judge() {
	lastUploads := w.archive.LastUploads()
	var withRunningUpload, withFurtherUpload, withheld int
	for _, d := range w.decisions {
		var running, further, late int
		for _, uid := range testsite.UIDs(d.images) {
			switch beganAt := lastUploads[uid]; {
			case beganAt.After(d.at.Add(decisionDelay)):
				late++
			case beganAt.After(d.at):
				further++
			case !w.archive.Has(uid):
				withheld++
			case slices.Contains(d.missing, uid):
				running++
			}
		}
		w.T.Logf("%s: of %d unsent images, %d arrived from running uploads, and %d from further ones", d.name, len(d.missing), running, further)
		if late > 0 {
			w.T.Errorf("%s: the upload of %d images began more than %v later", d.name, late, decisionDelay)
		}
		withRunningUpload += min(running, 1)
		withFurtherUpload += min(further, 1)
	}
	w.T.Logf("%d images were withheld; after %d of %d decisions a running upload delivered, and after %d a further one began within %v",
		withheld, withRunningUpload, len(w.decisions), withFurtherUpload, decisionDelay)
	if withheld == 0 {
		w.T.Error("no decision has come early enough to withhold an image")
	}
}
