package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/delivery/forward"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens/provider"
)

// site is what the parts of an instance know about its server "pacs". At first, it has Forward, and its
// last upload succeeded three minutes ago.
type site struct {
	server  ServerStatus
	unsent  resend.ServerSummary
	queue   *forward.Status
	backlog *fakeBacklog
	fleet   Fleet
}

func newSite(changes ...func(*site)) *site {
	s := &site{
		server:  workingServer("pacs"),
		unsent:  resend.ServerSummary{IsAutomatic: true},
		queue:   &forward.Status{IsWorking: true, HasForwarded: true},
		backlog: &fakeBacklog{capabilities: resend.Capabilities{Known: true, TracksFailedJobs: true}},
	}
	s.server.LastSent = time.Now().Add(-3 * time.Minute).Format(time.RFC3339)
	for _, change := range changes {
		change(s)
	}
	return s
}

func (s *site) assess() Assessment {
	s.server.Problem = WorstProblem(&s.server)
	if s.queue != nil {
		s.server.Forward = StatusOfForwarding(*s.queue)
	}
	var backlog Backlog
	if s.backlog != nil {
		s.backlog.summary.Servers = map[string]resend.ServerSummary{"pacs": s.unsent}
		backlog = s.backlog
	}
	return Assess(backlog, s.fleet, func() []ServerStatus { return []ServerStatus{s.server} })
}

func studiesSince(studies int, minutes time.Duration) resend.Counts {
	return resend.Counts{Studies: studies, Instances: 3 * studies, OldestAt: time.Now().Add(-minutes * time.Minute)}
}

func listed(studies int, minutes time.Duration) func(*site) {
	return func(s *site) {
		s.unsent.Waiting = studiesSince(studies, minutes)
		if s.queue != nil {
			s.queue.DueAt = s.unsent.Waiting.OldestAt
		}
	}
}

func unlisted(studies int, minutes time.Duration) func(*site) {
	return func(s *site) {
		s.unsent.Unlisted = studiesSince(studies, minutes)
		s.queue.DueAt = s.unsent.Unlisted.OldestAt
	}
}

func withArchiveDown(s *site) {
	p := &problem.Problem{Side: problem.SideArchive, RemoteStatus: 503, Cause: "it is down", Hints: []string{"ask its operator"}}
	s.server.Archive = transfers.StatusOfFailingArchive(p, time.Now())
	s.server.Archive.NeedsUpload = true
	s.server.LastFailureAt = time.Now().Add(-2 * time.Minute)
}

func withRefusedStudy(s *site) {
	s.unsent.Held = studiesSince(1, 0)
	s.unsent.HeldCause = cause.Text("the archive refused it")
}

func withFailedRetry(cause cause.Cause, minutes time.Duration) func(*site) {
	return func(s *site) {
		s.unsent.Waiting = studiesSince(1, 10)
		s.unsent.Failed = s.unsent.Waiting
		s.unsent.RetryCause = cause
		s.unsent.RetriedAt = time.Now().Add(-minutes * time.Minute)
	}
}

func withoutToken(s *site) {
	s.server.TokenValid = false
	s.server.TokenProblem = &problem.Problem{Side: problem.SideToken, Code: "AUTH-001", Cause: "the secret has expired", Hints: []string{"add one"}}
}

func withManualResending(s *site) {
	s.queue = nil
	s.unsent.IsAutomatic = false
}

func withFormerQueue(s *site) {
	withManualResending(s)
	s.unsent.HasFormerQueue = true
}

func withJobs(jobs resend.JobCounts) func(*site) {
	return func(s *site) { s.unsent.UnfinishedJobs = jobs }
}

func withOldPlugin(s *site) {
	s.queue = nil
	s.unsent.IsAutomatic = false
	s.backlog.capabilities = resend.Capabilities{Known: true}
}

func asSidecar(s *site) {
	withOldPlugin(s)
	s.backlog.capabilities.IsSidecar = true
}

func withStuckStudy(s *site) {
	s.unsent.Waiting = studiesSince(1, 20)
	s.unsent.Failed = s.unsent.Waiting
	s.unsent.Stuck = s.unsent.Waiting
	s.unsent.StuckCause = cause.Text("a gateway fails")
}

func afterRestart(origin upload.Origin, reason, advice string) func(*site) {
	return func(s *site) {
		s.server = ServerStatus{Name: "pacs", Archive: transfers.ArchiveStatus{State: transfers.ArchiveUnknown}}
		s.unsent.Outage = &resend.Outage{Since: time.Now(), Cause: cause.Text(reason), Advice: advice, Origin: origin, IsRestored: true}
	}
}

var (
	restartedWithArchiveDown = afterRestart(upload.Origin{Side: problem.SideArchive, RemoteStatus: 503}, "it is down", "ask its operator")
	restartedWithoutToken    = afterRestart(upload.Origin{Side: problem.SideToken, Code: "AUTH-001"}, "the secret has expired", "add one")
)

// render writes one line for each notice. An exclamation mark says that it degrades the status.
func render(notices []Notice) string {
	var lines []string
	for _, n := range notices {
		line := fmt.Sprintf("%s %s%s: %s", n.Level, n.Kind, map[bool]string{true: "!"}[n.Degrades], n)
		lines = append(lines, strings.Replace(line, "; to list the studies, run orthanc-oauth unsent --details --server pacs", " [list]", 1))
	}
	return strings.Join(lines, "\n")
}

func TestAssess_DescribesEachSituation(t *testing.T) {
	const (
		since      = "Requests have failed since 2000-01-01 00:00 UTC. "
		forwardOff = "\nok forward_off: Forward is off for pacs, so only the studies that a user or a script sends are uploaded"
		lastFailed = "warning may_be_over!: The last request to pacs failed 2 min ago. It is down. No study is waiting; ask its operator; "
		retried    = "warning retrying: 1 study (3 images) for pacs failed earlier, and will be sent again automatically. The last retry failed: "
		thirtyWait = "30 studies (90 images) are waiting, and will be sent automatically when uploads work again; "
		down       = "Cannot send to pacs. It is down. " + since + thirtyWait + "ask its operator [list]"
		noToken    = "error cannot_send!: Cannot send to pacs. The secret has expired. " + thirtyWait + "add one [list]"
		upToDate   = "ok up_to_date: No study is waiting for pacs; the last upload was 3 min ago"
		incomplete = "info list_incomplete: The list of unsent studies is incomplete, because the images that Forward had queued for pacs are still being added to it; look again in a few seconds"
		catchingUp = "Catching up: 12 studies (36 images) are left for pacs. They are being sent now; no action is needed"
		byCommand  = `resend the waiting studies with this command, and not with Orthanc's "Resubmit", which skips images: orthanc-oauth resend pacs [list]`
		restarted  = "\nok restarted: A restart of Orthanc drops the queued uploads of users and scripts without listing them; after a restart, find the missing studies: orthanc-oauth verify pacs --since 7d"
		clears     = "; this message clears after the next successful upload"
		stuck      = "warning keeps_failing!: 1 study (3 images) for pacs keeps failing, although other studies have arrived. A gateway fails. " +
			"It is still waiting, and will be sent automatically once the cause is fixed; " +
			"find out from the archive's log or its operator why the uploads fail, or drop each study that the archive does not need [list]"
		raiseLimit = "if this keeps happening, raise the time limit of the gateway, load balancer or firewall in front of the archive, so that the study's largest file can pass; " +
			"if there is no such limit, find out from the archive's log or its operator why the uploads fail [list]"
		verify = "; find the studies that the archive lacks (if Orthanc deletes or recycles studies, also compare the archive with your RIS); " +
			"send only the studies that belong in that archive, and none that was withheld, with the send command that verify prints, and first with --dry-run; then acknowledge the entry: " +
			"orthanc-oauth verify pacs --since 7d, then orthanc-oauth unsent acknowledge --server pacs --study unknown"
	)
	type changes = []func(*site)
	notShrinking := func(s *site) { s.unsent.IsNotShrinking = true }
	unknownLost := func(s *site) { s.unsent.Lost = resend.Counts{Studies: 1, UnknownStudies: 1} }
	deleted := func(s *site) { s.queue.DeletedImages = 72 }
	for name, c := range map[string]struct {
		changes changes
		want    string
	}{
		"the archive is down":       {changes{withArchiveDown, listed(30, 5)}, "error cannot_send!: " + down},
		"it is down for long":       {changes{withArchiveDown, listed(30, 17)}, "error cannot_send!: " + down},
		"a restart meanwhile":       {changes{restartedWithArchiveDown, listed(30, 5)}, "error cannot_send!: " + down},
		"a restart with no study":   {changes{restartedWithArchiveDown}, "ok up_to_date: No study is waiting for pacs"},
		"there is no token":         {changes{withoutToken, listed(30, 5)}, noToken},
		"a restart without a token": {changes{restartedWithoutToken, listed(30, 5)}, strings.Replace(noToken, thirtyWait, since+thirtyWait, 1)},
		"a restart has fixed the token": {
			changes{restartedWithoutToken, listed(12, 5), func(s *site) { s.server.TokenValid = true }}, "info catching_up: " + catchingUp + " [list]",
		},
		"the backlog shrinks": {changes{listed(12, 17)}, "info catching_up!: " + catchingUp + "; the status is degraded only until the overdue studies have arrived [list]"},
		"an import":           {changes{unlisted(12, 2)}, "info catching_up: " + catchingUp},
		"a paused job": {
			changes{unlisted(12, 2), func(s *site) { s.unsent.PausedJobs = 1 }},
			"warning waiting: 12 studies (36 images) are waiting for pacs. 1 of the plugin's jobs is paused in Orthanc; resume or cancel it on the Jobs page of Orthanc Explorer",
		},
		"a backlog that is partly listed": {
			changes{listed(10, 5), unlisted(2, 1)},
			"info catching_up: " + strings.Replace(catchingUp, "now;", "now. Only 10 of them can be seen in the list of unsent studies;", 1) + "; to see the other 2, run orthanc-oauth verify pacs --since 7d [list]",
		},
		"the backlog does not shrink": {
			changes{listed(12, 17), notShrinking},
			"warning not_shrinking!: Uploads to pacs work, but are too slow: the backlog has not shrunk for 5 min. 12 studies (36 images) are waiting, " +
				"and will be sent automatically; check the speed of the network and of the archive [list]",
		},
		"a busy site without a backlog": {changes{unlisted(2, 0), notShrinking}, "ok up_to_date: Forwarding 2 studies (6 images) to pacs"},
		"all has arrived":               {nil, upToDate},
		"a study is arriving": {
			changes{func(s *site) {
				s.queue.ArrivingStudies = 1
				s.queue.ArrivingImages = 120
			}},
			"ok up_to_date: 1 study (120 images) is arriving in Orthanc, and will then be forwarded to pacs; the last upload was 3 min ago",
		},
		"a script has queued jobs": {
			changes{withManualResending, withJobs(resend.JobCounts{Total: 20, Paused: 1})},
			"ok unfinished_jobs: Orthanc has 20 unfinished upload jobs (1 paused) for pacs" + forwardOff,
		},
		"their server is not known yet": {
			changes{withJobs(resend.JobCounts{Total: 20, Unidentified: 18})},
			"ok unfinished_jobs: Orthanc has 20 unfinished upload jobs, so studies may be waiting for pacs",
		},
		"jobs besides the queue of Forward": {
			changes{unlisted(2, 0), withJobs(resend.JobCounts{Total: 1})},
			"ok up_to_date: Forwarding 2 studies (6 images) to pacs\nok unfinished_jobs: Orthanc has 1 unfinished upload job for pacs",
		},
		"jobs after a failed request": {
			changes{withArchiveDown, withJobs(resend.JobCounts{Total: 1})},
			"error cannot_send!: Cannot send to pacs. It is down. " + strings.TrimSuffix(since, ". ") + "; ask its operator; this message clears after the next successful upload" +
				"\nok unfinished_jobs: Orthanc has 1 unfinished upload job for pacs",
		},
		"a failed job is being read":  {changes{func(s *site) { s.backlog.summary.JobsBeingRead = 1 }}, ""},
		"the list may be outdated":    {changes{func(s *site) { s.backlog.summary.Fault = new(resend.Fault) }}, ""},
		"Forward was just turned off": {changes{withFormerQueue}, incomplete + forwardOff},
		"its queue is being listed":   {changes{unlisted(12, 0), withFormerQueue}, incomplete + forwardOff},
		"a part of it is listed": {
			changes{listed(2, 0), unlisted(10, 0), withFormerQueue},
			"warning waiting!: At least 12 studies (36 images) are waiting for pacs. Automatic resending is off; " +
				"once the cause is fixed, resend the waiting studies: orthanc-oauth resend pacs [list]\n" + incomplete + forwardOff,
		},
		"overdue images have no job": {
			changes{func(s *site) { s.queue.DueAt = time.Now().Add(-20 * time.Minute) }},
			"warning forward_overdue!: Forwarding to pacs is overdue by 20 min, although no upload is waiting; check Orthanc's database and its log",
		},
		"an upload hangs": {
			changes{unlisted(6, 2), func(s *site) { s.unsent.SilentSince = time.Now().Add(-70 * time.Second) }},
			"warning no_response: An upload to pacs has had no response for 70 s. 6 studies (18 images) are waiting, and will be sent automatically when that upload ends " +
				"or times out; if this happens again, ask the archive's operator; orthanc-oauth doctor says whether Orthanc needs more job workers, so that other studies can pass",
		},
		"the list is full": {
			changes{withArchiveDown, listed(20, 5), unlisted(10, 1), func(s *site) { s.unsent.IsListFull = true }},
			"error cannot_send!: " + down + "\nwarning list_full: The list of unsent studies is full for pacs. 10 studies (30 images) are not shown, but will be sent automatically too",
		},
		"a study always fails":         {changes{withStuckStudy}, stuck},
		"that study has just failed":   {changes{withStuckStudy, withArchiveDown}, stuck},
		"an outage besides that study": {changes{withStuckStudy, withArchiveDown, listed(30, 20)}, "error cannot_send!: " + down},
		"the secret was repaired during a pause": {
			changes{withFailedRetry(cause.Text("the secret has expired"), 1), listed(3, 10), func(s *site) {
				s.unsent.Outage = &resend.Outage{Side: problem.SideToken}
				s.unsent.NextAttemptAt = time.Now().Add(45 * time.Second)
			}},
			"warning retrying: 3 studies (9 images) are waiting for pacs, and will be sent automatically. The next attempt is in 45 s. " +
				"The last retry failed: the secret has expired; no action is needed unless the next attempt fails too [list]",
		},
		"a study has failed once": {
			changes{listed(1, 1), func(s *site) { s.unsent.Failed = s.unsent.Waiting }},
			"warning retrying: 1 study (3 images) for pacs failed earlier, and will be sent again automatically; no action is needed unless the next attempt fails too [list]",
		},
		"manual, in an outage": {
			changes{withManualResending, withArchiveDown, listed(2, 5)},
			"error cannot_send!: Cannot send to pacs. It is down. " + since + "2 studies (6 images) are waiting. Automatic resending is off; " +
				"ask its operator; once the cause is fixed, resend the waiting studies: orthanc-oauth resend pacs [list]" + forwardOff,
		},
		"manual, afterwards": {
			changes{withManualResending, listed(2, 16)},
			"warning waiting!: 2 studies (6 images) are waiting for pacs. Automatic resending is off; once the cause is fixed, resend the waiting studies: orthanc-oauth resend pacs [list]" + forwardOff,
		},
		"manual, during the resend": {
			changes{withManualResending, listed(12, 5), func(s *site) { s.unsent.Sending = s.unsent.Waiting }}, "info catching_up: " + catchingUp + " [list]" + forwardOff,
		},
		"resending is broken": {
			changes{listed(2, 5), func(s *site) { s.backlog.summary.Fault = new(resend.Fault) }},
			"warning waiting: 2 studies (6 images) are waiting for pacs [list]",
		},
		"resending is broken, and the backlog is partly listed": {
			changes{listed(10, 5), unlisted(2, 1), func(s *site) { s.backlog.summary.Fault = new(resend.Fault) }},
			"warning waiting: 12 studies (36 images) are waiting for pacs. Only 10 of them can be seen in the list of unsent studies; to see the other 2, run orthanc-oauth verify pacs --since 7d [list]",
		},
		"automatic, and nothing waits": {
			changes{withArchiveDown}, lastFailed + "to check whether the problem is over, run a test: orthanc-oauth test pacs",
		},
		"the archive was full, and nothing waits": {
			changes{withArchiveDown, func(s *site) { s.server.Archive.Problem.RemoteStatus = 507 }},
			lastFailed + "this message clears after the next successful upload; to check the token and the connection now, run a test: orthanc-oauth test pacs",
		},
		"a retry has failed": {
			changes{withFailedRetry(cause.Text("a gateway fails"), 1)}, retried + "a gateway fails; find out from the archive's log or its operator why the uploads fail [list]",
		},
		"a retry was cut off": {
			changes{withFailedRetry(cause.Cause{Kind: cause.TimeLimit, Text: "a gateway's time limit cut it off"}, 1)},
			retried + "a gateway's time limit cut it off; " + raiseLimit,
		},
		"smaller uploads have passed since that retry": {
			changes{withFailedRetry(cause.Cause{Kind: cause.TimeLimit, Text: "a gateway's time limit cut it off"}, 4)},
			retried + "a gateway's time limit cut it off; " + raiseLimit,
		},
		"a retry has outlasted its token": {
			changes{withFailedRetry(cause.Cause{Kind: cause.TokenExpired, Text: "the token expired during the upload"}, 1)},
			retried + "the token expired during the upload; if this keeps happening, " +
				"have the identity provider issue tokens that last longer than the upload of the study's largest file [list]",
		},
		"a study is always cut off": {
			changes{withStuckStudy, func(s *site) {
				s.unsent.StuckCause = cause.Cause{Kind: cause.TimeLimit, Text: "a gateway's time limit cut it off"}
			}},
			"warning keeps_failing!: 1 study (3 images) for pacs keeps failing, although other studies have arrived. A gateway's time limit cut it off. " +
				"It is still waiting, and will be sent automatically once the cause is fixed; " + raiseLimit,
		},
		"the archive has worked since that retry": {
			changes{withFailedRetry(cause.Text("it is down"), 4)}, retried + "it is down; no action is needed unless the next attempt fails too [list]",
		},
		"Orthanc cannot read a file": {
			changes{withFailedRetry(cause.Cause{Kind: cause.NoUpload, Text: "the job failed before it reached the archive"}, 4)},
			retried + "the job failed before it reached the archive; read the job's error in Orthanc's log, and check that Orthanc can read the files in its storage [list]",
		},
		"a refused study": {
			changes{withRefusedStudy},
			"warning held!: 1 study (3 images) for pacs is held, and will not be sent automatically. The archive refused it; resend or drop each study in the list of unsent studies [list]",
		},
		"a file that crashes Orthanc": {
			changes{func(s *site) {
				s.unsent.Held = studiesSince(1, 0)
				s.unsent.HeldCause = cause.Cause{Kind: cause.OutOfMemory, Text: "Orthanc probably runs out of memory"}
			}},
			"warning held!: 1 study (3 images) for pacs is held, and will not be sent automatically. Orthanc probably runs out of memory; " +
				"raise Orthanc's memory limit before you resend the study, or Orthanc crashes again [list]",
		},
		"a sidecar in an outage": {
			changes{asSidecar, withArchiveDown, listed(2, 1)},
			"error cannot_send!: Cannot send to pacs. It is down. " + since + "2 studies (6 images) are waiting. This instance cannot resend automatically; " +
				"ask its operator; once the cause is fixed, " + byCommand,
		},
		"a sidecar without a token for queries": {changes{asSidecar, withoutToken}, "error cannot_send!: Cannot send to pacs. The secret has expired; add one"},
		"a sidecar that works":                  {changes{asSidecar}, ""},
		"a sidecar after a large upload": {
			changes{asSidecar, unknownLost, func(s *site) { s.unsent.GapCause = cause.Text("it was large") }},
			"error lost!: Some images may not have been sent to pacs. It was large; " + adviceToVerify +
				": orthanc-oauth verify pacs --since 7d, then orthanc-oauth unsent acknowledge --server pacs --study unknown",
		},
		"Debian 12 just after an outage": {
			changes{withOldPlugin, listed(2, 1)},
			"warning waiting!: 2 studies (6 images) are waiting for pacs. This instance cannot resend automatically; once the cause is fixed, " + byCommand + forwardOff + restarted,
		},
		"Debian 12 with Forward and a user's failed job": {
			changes{withOldPlugin, listed(2, 1), func(s *site) {
				s.unsent.IsAutomatic = true
				s.unsent.ByCommand = 1
			}},
			"warning waiting!: 2 studies (6 images) are waiting for pacs. Forward retries only its own uploads, and not the 1 study that a user or a script has sent; " +
				"once the cause is fixed, " + byCommand + forwardOff + restarted,
		},
		"held and lost studies": {
			changes{func(s *site) {
				s.unsent.Held = studiesSince(2, 0)
				s.unsent.Lost = studiesSince(1, 0)
			}},
			"error lost!: 1 study (3 images) for pacs is lost, and can no longer be resent; check whether the archive has the images; if not, and they were not withheld on purpose, send them again " +
				"from their source; then acknowledge the loss in the list of unsent studies [list]\n" +
				"warning held!: 2 studies (6 images) for pacs are held, and will not be sent automatically; read the cause in the list of unsent studies, then resend or drop each study [list]",
		},
		"a lost job": {changes{unknownLost}, "error lost!: Images from unknown studies for pacs are lost, and can no longer be resent" + verify},
		"a renumbered database": {
			changes{unknownLost, func(s *site) { s.unsent.GapCause = cause.Text("the numbers repeat") }},
			"error lost!: Some images may not have been sent to pacs. The numbers repeat" + verify,
		},
		"some images are deleted": {changes{deleted}, upToDate + "\nok some_deleted: Since Orthanc started, 72 new images were deleted before being forwarded to pacs"},
		"all images are deleted": {
			changes{deleted, func(s *site) { s.queue.HasForwarded = false }},
			"info deleted: Since Orthanc started, 72 new images were deleted before being forwarded to pacs. No image has been forwarded; " +
				"if that is not intended, check whether a script or a client deletes images when they arrive\n" + upToDate,
		},
		"Forward does not work": {
			changes{func(s *site) {
				s.queue = &forward.Status{Problem: hint.Warning{Text: "it is ReadOnly", Advice: "remove it"}}
			}},
			"error forward_problem!: Forward does not work for pacs. It is ReadOnly; remove it",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if got := render(newSite(c.changes...).assess().Notices); got != c.want {
					t.Errorf("\n got %s\nwant %s", got, c.want)
				}
			})
		})
	}
}

func TestDescribeFormerQueue_DoesNotAdviseWaitingForPausedJobs(t *testing.T) {
	facts := serverFacts{server: &ServerStatus{Name: "pacs"}, unsent: resend.ServerSummary{HasFormerQueue: true, PausedJobs: 2}}
	wantEqual(t, "advice", facts.describeFormerQueue().Advice, "resume or cancel the plugin's paused jobs, and look again")
}

func TestAssess_CountsTheJobsOfARenamedServer(t *testing.T) {
	former := resend.ServerSummary{UnfinishedJobs: resend.JobCounts{Total: 5, Paused: 5}}
	backlog := &fakeBacklog{summary: resend.Summary{Servers: map[string]resend.ServerSummary{"old": former}}}
	assessment := Assess(backlog, Fleet{}, func() []ServerStatus { return []ServerStatus{workingServer("new")} })
	const want = "Orthanc has 5 unfinished upload jobs (5 paused) for old."
	if !slices.ContainsFunc(assessment.Notices, func(n Notice) bool { return n.Text == want }) {
		t.Errorf("got %+v", assessment.Notices)
	}
}

func TestAssess_CountsUnidentifiedJobsOnceForAllServers(t *testing.T) {
	unidentified := resend.ServerSummary{UnfinishedJobs: resend.JobCounts{Total: 3, Unidentified: 3}}
	backlog := &fakeBacklog{summary: resend.Summary{Servers: map[string]resend.ServerSummary{"a": unidentified, "b": unidentified}}}
	assessment := Assess(backlog, Fleet{}, func() []ServerStatus { return []ServerStatus{workingServer("a"), workingServer("b")} })
	wantEqual(t, "notice", assessment.Notices[0].Text, "Orthanc has 3 unfinished upload jobs, so studies may be waiting for a, b.")
	wantEqual(t, "the flag for delayed studies", assessment.Flags().Waiting, false)
}

func TestAssess_RestoresTheStateOfAnOutage(t *testing.T) {
	describe := func(change func(*site)) string {
		servers := newSite(change, listed(30, 5)).assess().Servers
		s := servers[0]
		state := fmt.Sprint(s.Archive.State, s.Archive.RemoteStatus)
		if !s.Archive.Fails() {
			state = "not failing"
		}
		p := cmp.Or(s.Problem, new(ServerProblem))
		return fmt.Sprint(state, p.Side, p.Effect(), p.Cause, p.Advice, SummarizeSending(servers).Text)
	}
	wantEqual(t, "archive", describe(restartedWithArchiveDown), describe(withArchiveDown))
	wantEqual(t, "token", describe(restartedWithoutToken), describe(withoutToken))
}

// A terminal adds the instance's address only to the commands that a notice lists as mentioned. An outage does not store them.
func TestAssess_MentionsTheCommandsInTheAdviceOfARestoredOutage(t *testing.T) {
	for code, want := range map[provider.Code]string{
		provider.CodeAcquisition: "orthanc-oauth doctor",
		provider.CodeCredentials: "",
	} {
		advice := (&problem.Problem{Code: string(code)}).Remedy().Advice
		restarted := afterRestart(upload.Origin{Side: problem.SideToken, Code: string(code)}, "it has failed", advice)
		notice := newSite(restarted, listed(30, 5)).assess().Notices[0]
		if !strings.Contains(notice.Advice, advice) || !strings.Contains(advice, want) {
			t.Fatalf("%s: the advice %q has become %q; both must name %q", code, advice, notice.Advice, want)
		}
		wantEqual(t, "the commands for "+string(code), hint.Join(notice.Mentions, ", "), want)
	}
}

func TestAssess_AdvisesOnTheCauseOfAnOverdueQueue(t *testing.T) {
	for want, change := range map[string]func(*site){
		"ask its operator":    withArchiveDown,
		"no action is needed": func(*site) {},
		"check the speed":     func(s *site) { s.unsent.IsNotShrinking = true },
	} {
		queue := newSite(listed(12, 17), change).assess().Servers[0].Forward
		if queue.Problem != "forwarding is overdue by 17 min" || !strings.Contains(queue.Advice, want) || strings.Contains(queue.Advice, "ConcurrentJobs") {
			t.Errorf("want %q, got %+v", want, queue)
		}
	}
}

func TestAssess_CountsForEachServerAndJoinsOnlyEqualProblems(t *testing.T) {
	waiting := resend.ServerSummary{IsAutomatic: true, Waiting: studiesSince(1, 0)}
	backlog := &fakeBacklog{summary: resend.Summary{Servers: map[string]resend.ServerSummary{"a": waiting, "b": waiting, "removed": {Held: studiesSince(1, 0)}}}}
	var got []string
	for _, n := range Assess(backlog, Fleet{}, func() (servers []ServerStatus) {
		for _, name := range []string{"a", "b", "c", "d"} {
			servers = append(servers, ServerStatus{Name: name, Problem: &ServerProblem{Cause: "100% down"}})
		}
		return servers
	}).Notices {
		text, _, _ := strings.Cut(n.Text, ", and")
		got = append(got, fmt.Sprint(len(n.Reasons), " ", text))
	}
	wantEqual(t, "notices", strings.Join(got, "|"), "1 Cannot send to a. 100% down. 1 study (3 images) is waiting|1 Cannot send to b. 100% down. 1 study (3 images) is waiting|"+
		"2 Cannot send to c, d. 100% down.|1 1 study (3 images) for removed is held|"+
		"0 Forward is off for a, b, c, d, so only the studies that a user or a script sends are uploaded.")
}

func TestBacklog_DoesNotBlameTheDICOMwebPluginForAGap(t *testing.T) {
	debian13 := &fakeBacklog{capabilities: resend.Capabilities{Known: true, TracksFailedJobs: true}}
	summary := resend.Summary{Gaps: 1, Total: resend.ServerSummary{Lost: resend.Counts{Studies: 1, UnknownStudies: 1}}}
	if status := StatusOfBacklog(debian13, summary); len(status.Limitations) > 0 || !status.NeedsAttention {
		t.Errorf("%+v", status)
	}
}

func TestAssess_NamesAScriptThatResubmitsJobs(t *testing.T) {
	const script = "a script that resubmits failed jobs"
	withEmptyUploads := func(s *site) { s.server.Archive.GetsEmptyUploads = true }
	allFailed := func(s *site) { s.unsent.Failed = s.unsent.Waiting }
	for name, c := range map[string]struct {
		changes []func(*site)
		want    bool
	}{
		"studies wait for a retry": {[]func(*site){listed(2, 3), allFailed}, true},
		"studies are being sent":   {[]func(*site){listed(2, 3)}, true},
		"a retry has failed":       {[]func(*site){withFailedRetry(cause.Text("it is down"), 1)}, true},
		"a study keeps failing":    {[]func(*site){withStuckStudy}, true},
		"resending is manual":      {[]func(*site){withManualResending, listed(2, 3)}, true},
		"no study waits":           {nil, false},
		"the archive is down":      {[]func(*site){withArchiveDown, listed(2, 3)}, false},
	} {
		if got := newSite(c.changes...).assess().Notices[0]; strings.Contains(got.Advice, script) {
			t.Errorf("%s, without empty uploads: %+v", name, got)
		}
		got := newSite(append(c.changes, withEmptyUploads)...).assess().Notices[0]
		if strings.Contains(got.Advice, script) != c.want || strings.Contains(got.Advice, "no action is needed") {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestDescribeLost_ClaimsNoLossIfStudyAndServerAreUnknown(t *testing.T) {
	for studies, want := range map[int]string{
		1: "Some interrupted uploads may not have been sent.",
		2: "1 study and images from unknown studies for an unknown server are lost, and can no longer be resent.",
	} {
		n := serverFacts{server: new(ServerStatus), unsent: resend.ServerSummary{Lost: resend.Counts{Studies: studies, UnknownStudies: 1}}}.describeLost().judged()
		if n.Text != want || n.Level != LevelError || !n.Degrades {
			t.Errorf("got %+v, want an error with %q", n, want)
		}
	}
}
