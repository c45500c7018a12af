//go:build chaos

package resend

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"orthanc-oauth/chaos/stow"
	"orthanc-oauth/chaos/testsite"
)

// event is something that happens to the site. It receives two new studies, and sends both.
type event struct {
	name  string
	count int // how often it occurs in 100 events
	apply func(r *run, first, second *study)
}

func allEvents() []event {
	return []event{
		{"outage", 8, changeMode(stow.Down, stow.Busy, stow.Failing)},
		{"partial storage", 8, changeMode(stow.Full, stow.Refusing, stow.Omitting, stow.Crashing)},
		{"recovery", 7, changeMode(stow.Healthy)},
		{"upload limit", 5, (*run).resendWithLimit},
		{"duplicates", 4, (*run).sendDuplicates},
		{"cancel", 9, (*run).cancel},
		{"pause and resume", 6, (*run).pause},
		{"resubmit", 3, (*run).resubmit},
		{"unreadable file", 5, (*run).resubmitAfterUnreadableFile},
		{"new instance", 3, (*run).addInstance},
		{"modify", 6, (*run).modify},
		{"delete", 6, (*run).delete},
		{"restart", 5, (*run).restart},
		{"kill", 5, (*run).kill},
		{"scale-down", 3, (*run).scaleDown},
		{"database failover", 4, (*run).failOver},
		{"changed Url", 4, (*run).changeURL},
		{"resend", 9, (*run).resend},
	}
}

func changeMode(modes ...stow.Mode) func(*run, *study, *study) {
	return func(r *run, first, second *study) {
		server, mode := r.anyServer(), pick(r.random, modes)
		r.T.Logf("  %s is %s", r.Archive(server).Name, mode)
		r.Archive(server).SetMode(r.T, mode)
		r.send(r.anyMember(), server, first)
		r.sendAnywhere(second)
	}
}

// sendDuplicates has two jobs send the same study to an archive that refuses duplicates.
func (r *run) sendDuplicates(first, second *study) {
	server := r.anyServer()
	r.Archive(server).ReportDuplicates()
	r.send(r.anyMember(), server, first)
	r.send(r.anyMember(), server, first)
	r.sendAnywhere(second)
}

// occupy stalls the archives and sends one study to both servers, which keeps both job workers of a
// member busy. It then sends the other study, whose job stays in the queue.
func (r *run) occupy(m *member, first, second *study) (running, queued *intent, release func()) {
	var releases []func()
	for _, a := range r.judge.archives {
		releases = append(releases, a.Stall())
	}
	running = r.send(m, mainServer, first)
	r.send(m, otherServer, first)
	queued = r.send(m, r.anyServer(), second)
	r.sleepUpTo(500 * time.Millisecond)
	return running, queued, func() {
		for _, release := range releases {
			release()
		}
	}
}

func (r *run) cancel(first, second *study) {
	m := r.anyMember()
	running, queued, release := r.occupy(m, first, second)
	i := pick(r.random, []*intent{running, queued})
	m.controlJob(i.job, "cancel")
	i.study.note("job %s is asked to cancel", i.job)
	release()
	status := m.awaitJob(i.job)
	i.study.note("job %s has ended: %+v", i.job, status)
	i.cancelled, i.optional = status.ErrorCode == jobCancelledCode, status.State == ""
	if status.EffectiveRuntime > 0 {
		i.uploadsEndAt = time.Now().Add(time.Second) // The archive may still be reading the job's own upload.
	}
}

// pause leaves one job in three paused, until its Orthanc stops or the events are over.
func (r *run) pause(first, second *study) {
	m := r.anyMember()
	running, queued, release := r.occupy(m, first, second)
	i := pick(r.random, []*intent{running, running, queued})
	m.controlJob(i.job, "pause")
	release()
	i.study.note("job %s is asked to pause, and is then %s", i.job, m.awaitJob(i.job).State)
	if r.random.IntN(3) > 0 {
		r.Archive(i.server).SetMode(r.T, stow.Healthy)
		m.controlJob(i.job, "resume")
		i.study.note("job %s is resumed", i.job)
	}
}

// resubmit has Orthanc repeat a failed job, which then skips the instances that it has already read.
func (r *run) resubmit(first, second *study) {
	m, server := r.anyMember(), r.anyServer()
	r.Archive(server).SetMode(r.T, stow.Failing)
	i := r.send(m, server, first)
	m.awaitJob(i.job)
	r.Archive(server).SetMode(r.T, stow.Healthy)
	m.controlJob(i.job, "resubmit")
	first.note("job %s is resubmitted", i.job)
	r.sendAnywhere(second)
}

// resubmitAfterUnreadableFile has a job fail because one of its files is missing for a moment.
// Orthanc skips that file when the job is resubmitted, and can then report success.
func (r *run) resubmitAfterUnreadableFile(first, second *study) {
	m, server := r.anyMember(), r.anyServer()
	r.Archive(server).SetMode(r.T, stow.Healthy)
	var instance struct {
		File string `json:"FileUuid"`
	}
	m.get("/instances/"+pick(r.random, first.ids), &instance)
	file := filepath.Join(r.Storage(), instance.File[:2], instance.File[2:4], instance.File)
	must(r.T, os.Rename(file, file+".away"))
	i := r.send(m, server, first)
	status := m.awaitJob(i.job)
	must(r.T, os.Rename(file+".away", file))
	r.send(m, server, second)
	if status.State == "Failure" { // A job that names single instances may not need the file.
		m.controlJob(i.job, "resubmit")
		first.note("job %s is resubmitted after a file was unreadable, and is then %s", i.job, m.awaitJob(i.job).State)
	}
}

// pauseForLong pauses a job on each member while the archives hang and then fail. After the pause, it
// resumes each job while another study is being sent.
func (r *run) pauseForLong(pause time.Duration) {
	var paused []*intent
	for _, m := range r.members {
		r.Archive(mainServer).SetMode(r.T, pick(r.random, []stow.Mode{stow.Failing, stow.Failing, stow.Healthy}))
		running, _, release := r.occupy(m, r.storeStudy(), r.storeStudy())
		m.controlJob(running.job, "pause")
		time.Sleep(time.Second) // Orthanc looks for a pause twice a second.
		release()
		running.study.note("job %s is asked to pause, and is then %s", running.job, m.awaitJob(running.job).State)
		paused = append(paused, running)
	}
	time.Sleep(pause)
	r.Archive(mainServer).SetMode(r.T, stow.Healthy)
	for _, i := range paused {
		r.send(i.member, mainServer, r.storeStudy())
		i.member.controlJob(i.job, "resume")
		i.study.note("job %s is resumed, and is then %s", i.job, i.member.awaitJob(i.job).State)
	}
}

// failOver lets two studies fail, and then returns the database to its state before that.
func (r *run) failOver(first, second *study) {
	failOver, err := r.Database.Snapshot(r.T.Context(), r.Fleet)
	must(r.T, err)
	server := r.anyServer()
	r.Archive(server).SetMode(r.T, stow.Failing)
	for _, s := range []*study{first, second} {
		i := r.send(r.anyMember(), server, s)
		i.member.awaitJob(i.job)
		s.note("the database is about to lose what has happened since the study was stored")
	}
	r.sleepUpTo(3 * time.Second)
	must(r.T, failOver())
	for _, m := range r.members {
		testsite.Await(r.T, idleTimeout, func() error {
			for range 20 { // Each of Orthanc's connections has to be opened again.
				if err := m.Get(r.T.Context(), "/studies/"+first.id, new(any)); err != nil {
					return err
				}
			}
			return nil
		})
	}
	time.Sleep(rewriteWindow)
}

// rewriteWindow is the time that the plugin gets to notice a failover before its Orthanc may be killed.
// It repeats a step that has failed after 5 s.
const rewriteWindow = 12 * time.Second

// resendWithLimit resends to an archive that stores a study only in parts.
func (r *run) resendWithLimit(first, second *study) {
	m, server := r.anyMember(), r.anyServer()
	r.Archive(server).SetMode(r.T, pick(r.random, []stow.Mode{stow.Limited, stow.Limited, stow.Choking}))
	r.send(r.anyMember(), server, second)
	m.awaitJob(r.send(m, server, first).job)
	m.post(fmt.Sprintf("/dicomweb-oauth/servers/%s/resend", server), struct{}{}, nil)
}

// addInstance adds an instance, which nobody asks to send, to a study that has been sent.
func (r *run) addInstance(first, second *study) {
	r.sendAnywhere(first, second)
	s := r.anyUnsentStudy(first)
	_, err := r.anyMember().store(r.T.Context(), newInstance(s.number, 1000+first.number))
	must(r.T, err)
	s.note("gets a new instance")
}

// modify changes a study in place, or replaces it by one with new UIDs.
func (r *run) modify(first, second *study) {
	_, _, release := r.occupy(r.anyMember(), first, second)
	m, s := r.anyMember(), pick(r.random, []*study{second, r.anyUnsentStudy(first), r.anyUnsentStudy(first)})
	request := map[string]any{"Replace": map[string]string{"StudyDescription": "corrected"}, "Asynchronous": true, "Priority": 1, "Force": true}
	if r.random.IntN(2) == 0 {
		request["Keep"], s.overwritten = []string{"StudyInstanceUID", "SeriesInstanceUID", "SOPInstanceUID"}, true
	} else {
		request["KeepSource"], s.deleted = false, true
	}
	var job struct{ ID string }
	m.post("/studies/"+s.id+"/modify", request, &job)
	release()
	status := m.awaitJob(job.ID)
	s.note("is modified by %s, with new UIDs: %v: %+v", m.Name, s.deleted, status)
	if status.State == "Failure" && status.ErrorCode != databaseErrorCode && status.ErrorCode != serializationErrorCode {
		r.T.Fatalf("cannot modify %v", s)
	}
}

func (r *run) delete(first, second *study) {
	_, _, release := r.occupy(r.anyMember(), first, second)
	defer release()
	m, s := r.anyMember(), pick(r.random, []*study{first, second, r.anyUnsentStudy(first), r.anyUnsentStudy(first)})
	_, err := m.write(r.T.Context(), http.MethodDelete, "/studies/"+s.id, nil)
	must(r.T, err)
	s.deleted = true
	s.note("is deleted by %s", m.Name)
}

func (r *run) restart(first, second *study) {
	index := r.random.IntN(len(r.members))
	m := r.members[index]
	_, _, release := r.occupy(m, first, second)
	m.Terminate()
	release()
	r.noteEnd(m, "has stopped")
	r.members[index] = r.startMember(m.Identifier, pick(r.random, []int{m.Config.Port, 0}))
}

// crashWindow is the time that the plugin gets to store a new job or a cancel before a kill.
const crashWindow = 2 * time.Second

// kill spares the last member, which scaleDown removes: the open jobs of a killed Orthanc return
// only with its DatabaseServerIdentifier.
func (r *run) kill(first, second *study) {
	index := r.random.IntN(len(r.members) - 1)
	m := r.members[index]
	_, _, release := r.occupy(m, first, second)
	time.Sleep(crashWindow)
	m.Kill()
	release()
	r.noteEnd(m, "is killed")
	r.members[index] = r.startMember(m.Identifier, pick(r.random, []int{m.Config.Port, 0}))
}

// scaleDown stops the last member for good. A new Orthanc joins, so that the site keeps its size.
func (r *run) scaleDown(first, second *study) {
	index := len(r.members) - 1
	m := r.members[index]
	_, _, release := r.occupy(m, first, second)
	m.Terminate()
	release()
	r.noteEnd(m, "has left for good")
	r.members[index] = r.startMember(r.newIdentifier(), 0)
}

// noteEnd adds the end of an Orthanc to the history of the unsent studies, to explain a violation.
func (r *run) noteEnd(m *member, how string) {
	r.T.Logf("  %s %s", m.Name, how)
	for _, i := range r.judge.intents {
		if i.member == m && slices.ContainsFunc(i.uids, func(uid string) bool { return !i.hasArrived(uid) }) {
			i.study.note("%s, which had job %s, %s", m.Name, i.job, how)
		}
	}
}

func (r *run) changeURL(first, second *study) {
	r.send(r.anyMember(), mainServer, first)
	r.sendAnywhere(second)
	r.sleepUpTo(2 * time.Second)
	r.switchMainServer()
}

// switchMainServer changes the main server's Url to the spare archive, or back. A user's job that is
// still open uploads to the new Url, because its requests carry only the name of the server.
func (r *run) switchMainServer() {
	var open []string
	for _, m := range r.members {
		for _, job := range m.openJobs() {
			open = append(open, job.ID)
		}
	}
	previous, next := r.Archive(mainServer), r.spare
	r.site.changeURL(mainServer, next, r.members)
	r.spare = previous
	r.judge.allowArchive(next, func(i *intent) bool { return i.server == mainServer && slices.Contains(open, i.job) })
	r.T.Logf("  %s now stands for %s", mainServer, next.Name)
}

// resend is what a script does after an outage. Automatic resending begins only after five minutes.
func (r *run) resend(first, second *study) {
	r.sendAnywhere(first, second)
	server := r.anyServer()
	r.Archive(server).SetMode(r.T, pick(r.random, []stow.Mode{stow.Healthy, stow.Healthy, stow.Full, stow.Crashing}))
	route := pick(r.random, []string{"resend", fmt.Sprintf("servers/%s/resend", server)})
	for range 1 + r.random.IntN(2) {
		r.anyMember().post("/dicomweb-oauth/"+route, struct{}{}, nil)
	}
}
