//go:build chaos

package webui_test

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/proxy"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/delivery/forward"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/cause"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

// nodeScene is a fake instance that reports fixed data and records the actions that the page
// triggers.
type nodeScene struct {
	status   diagnosis.Status
	servers  []diagnosis.ServerStatus
	cluster  diagnosis.ClusterStatus
	failures []transfers.Failure
	backlog  sceneBacklog
	orthanc  sceneOrthanc
	report   doctor.Report
	renewErr error  // the result of the renew route
	version  string // the version in the header; empty for an invented one

	leftOut map[string]bool // The rules leave out these studies.

	degrade func(*diagnosis.Status) // It adds the problems that no server has.

	tested, renewed atomic.Pointer[string]
	statusRequests  atomic.Int64
}

func (s *nodeScene) config() admin.Config {
	act := func(did *atomic.Pointer[string], err error) func(context.Context, string) (diagnosis.TestResult, error) {
		return func(_ context.Context, name string) (diagnosis.TestResult, error) {
			did.Store(&name)
			return diagnosis.TestResult{Server: name, Status: "success", TokenAcquired: true, HasToken: true}, err
		}
	}
	return admin.Config{
		Version: cmp.Or(s.version, "1.5.0"),
		Status: func(context.Context) diagnosis.Status {
			s.statusRequests.Add(1)
			status := s.status
			assessment := diagnosis.Assess(&s.backlog, diagnosis.Fleet{Cluster: s.cluster}, s.serversWithProblems)
			status.Situation = assessment.Notices
			status.Sending = diagnosis.SummarizeSending(assessment.Servers)
			status.Backlog = diagnosis.StatusOfBacklog(&s.backlog, assessment.Backlog)
			if s.degrade != nil {
				s.degrade(&status)
			}
			status.Complete(assessment)
			return status
		},
		Servers: func(context.Context) []diagnosis.ServerStatus { return s.serversWithProblems() },
		Cluster: func(context.Context) diagnosis.ClusterStatus { return s.cluster },
		Failures: func(string) (admin.Failures, error) {
			return admin.Failures{Failures: append([]transfers.Failure{}, s.failures...)}, nil
		},
		IsLeftOut: func(_, study string) (bool, error) { return s.leftOut[study], nil },

		Backlog: &s.backlog,
		Doctor:  func(context.Context) (doctor.Report, error) { return s.report, nil },
		Test:    act(&s.tested, nil),
		Renew:   act(&s.renewed, s.renewErr),
		Probe:   func(context.Context, string) proxy.ProbeResult { return proxy.ProbeResult{Accepted: true} },
	}
}

// serversWithProblems returns the servers with their Problem fields set, as a real instance does.
func (s *nodeScene) serversWithProblems() []diagnosis.ServerStatus {
	all := slices.Clone(s.servers)
	for i := range all {
		all[i].Problem = diagnosis.WorstProblem(&all[i])
	}
	return all
}

func degradeBy(problem string) func(*diagnosis.Status) {
	return func(status *diagnosis.Status) { status.Degrade(problem, "correct it") }
}

func ago(d time.Duration) string { return time.Now().Add(-d).UTC().Format(time.RFC3339Nano) }

const sharing = "shared with every instance that has this client secret"

func healthyServer(name, url string, left time.Duration) diagnosis.ServerStatus {
	var day transfers.UploadsByHour
	for hour := 7; hour < 24; hour++ {
		day.Sent[hour] = 3 + hour%5
	}
	return diagnosis.ServerStatus{
		LastDay: day,
		Name:    name, URL: url, HasCachedToken: true, TokenValid: true, ExpiresIn: int64(left.Seconds()), Lifetime: 3540,
		Source: "peer", KeyPrefix: name, Shared: true, Sharing: sharing, LastSuccess: ago(left / 20), LastSent: ago(left / 20),
		TokenUsage: diagnosis.TokenUsage{Month: 431, WithoutSharing: 1293},
		Archive:    transfers.ArchiveStatus{State: transfers.ArchiveOK},
	}
}

func rejectingArchive() transfers.ArchiveStatus {
	return transfers.ArchiveStatus{State: transfers.ArchiveRefuses, Problem: &problem.Problem{
		Code: "AUTH-001", Message: "401", Cause: "the archive does not accept the token", Hints: []string{"check Scope and Audience"},
	}}
}

// healthyScene is a healthy fleet of three instances with four servers.
func healthyScene() *nodeScene {
	s := &nodeScene{
		status: diagnosis.Status{Instance: "orthanc-1", Status: diagnosis.Healthy, Backend: diagnosis.BackendStatus{Name: "gossip", State: "ok"}, Members: 3, UptimeSeconds: 19 * 86400},
		servers: []diagnosis.ServerStatus{
			healthyServer("azure", "https://radiology.dicom.azurehealthcareapis.com/v2/", 47*time.Minute),
			healthyServer("teleradiology", "https://pacs.night-readers.example/dicom-web/", 12*time.Minute),
			healthyServer("research", "https://archive.university.example/dicomweb/", 55*time.Minute),
			healthyServer("second-opinion", "https://dicom.tumour-board.example/", 30*time.Minute),
		},
	}
	s.servers[0].Source, s.servers[0].TokenUsage.PerMonth = "idp", 1000
	s.cluster = fleetOf(3)
	for i, server := range s.servers {
		leader := s.cluster.Members[i%3]
		s.cluster.Leaders = append(s.cluster.Leaders, diagnosis.LeaderStatus{Server: server.Name, Leader: leader.Name, ID: leader.ID})
	}
	s.failures = []transfers.Failure{{
		Time: time.Now().Add(-26 * time.Hour), Server: "research", Operation: "STOW", RequestID: "5e90b7c2214fd8ab", Side: "archive",
		Cause:  "the upload is larger than the archive, or a proxy in front of it, accepts (STOW returned HTTP 413)",
		Advice: "raise the limit there (nginx: client_max_body_size), or send the study series by series",
		Size:   812_400_000, Sent: 104_900_000, Resolved: true,
	}}
	s.servers[2].LastFailure = &s.failures[0]
	return s
}

// takeLastMemberOffline lets the last member of the fleet disappear the given time ago.
func (s *nodeScene) takeLastMemberOffline(d time.Duration) {
	last := len(s.cluster.Members) - 1
	m := s.cluster.Members[last]
	s.cluster.Members, s.cluster.Offline = s.cluster.Members[:last], []diagnosis.OfflineMember{{Name: m.Name, Address: m.Address, Since: ago(d)}}
}

func (s *nodeScene) expireSecretSoon() {
	expires := time.Now().Add(300 * time.Hour)
	s.servers[0].CredentialExpiries = []diagnosis.CredentialExpiry{{
		Server: "azure", Kind: "client_secret", Expires: expires, DaysLeft: 12, Soon: true,
		Text:   "the client secret of server azure expires in 12 days, on " + expires.Format(time.DateOnly),
		Advice: "create a new client secret at the identity provider and save it in /etc/orthanc/azure.secret",
	}}
}

func fleetOf(n int) diagnosis.ClusterStatus {
	c := diagnosis.ClusterStatus{Enabled: true, Joined: true}
	for i := range n {
		c.Members = append(c.Members, diagnosis.MemberStatus{
			Name: fmt.Sprintf("orthanc-%d", i+1), ID: fmt.Sprintf("%016x", i), Address: fmt.Sprintf("10.20.0.%d:7946", 11+i),
			State: "alive", Self: i == 0, RTTMillis: float64(i) * 0.4, Version: "1.5.0",
			Flags:   &diagnosis.MemberFlags{HasList: true},
			Sending: diagnosis.SendingOK, Page: fmt.Sprintf("http://10.20.0.%d:8042/dicomweb-oauth/ui/", 11+i),
		})
	}
	return c
}

// troubledFleetScene is a fleet of five in which this instance is healthy and others are not.
func troubledFleetScene() *nodeScene {
	s := healthyScene()
	s.cluster, s.status.Members = fleetOf(5), 5
	m := s.cluster.Members
	m[1].Sending, m[2].Sending, m[4].Sending = diagnosis.SendingUnknown, diagnosis.SendingStopped, diagnosis.SendingPartial
	m[3].Sending, m[3].Page, m[3].Version = "", "", "1.3.0" // This older version reports no state.
	m[3].Flags = nil
	m[4].Flags.Held = true
	m[4].Address, m[4].Page = "10.20.0.11:7947", "https://10.20.0.11:8044/dicomweb-oauth/ui/"
	return s
}

// failingScene is like healthyScene, but one client secret has expired and one archive is down.
func failingScene() *nodeScene {
	s := healthyScene()
	s.status.Status = diagnosis.Unhealthy
	azure, night := &s.servers[0], &s.servers[1]
	azure.TokenValid, azure.HasCachedToken, azure.ExpiresIn, azure.LastErrorCode = false, false, 0, "AUTH-001"
	azure.LastError = "invalid_client: AADSTS7000222: The provided client secret keys for app '5a1c' are expired. Trace ID: 6f1e"
	expired := hint.New("Entra ID: the client secret has expired", "create a new secret in Entra ID and save it in /etc/orthanc/azure.secret")
	azure.Hint = expired.String()
	azure.TokenProblem = problem.FromTokenStatus(tokens.SourceStatus{LastError: "AUTH-001", Err: new(provider.Error).WithHint(expired)})
	azure.LastSent, azure.LastDay.Failed[23] = ago(26*time.Minute), 8
	night.Archive = transfers.ArchiveStatus{
		State: transfers.ArchiveUnreachable, ErrorCode: "NET-002", Failures: 4,
		Problem: &problem.Problem{
			Code: "NET-002", Message: "no connection: connection refused",
			Cause: "the archive is down, or Url has a wrong port", Hints: []string{"check that the archive is running, and check Url"},
		},
	}
	night.LastSent, night.LastDay.Failed = ago(3*time.Hour), [24]int{21: 2, 22: 1, 23: 4}
	clear(night.LastDay.Sent[21:])
	s.failures = append([]transfers.Failure{
		{
			Time: time.Now().Add(-40 * time.Second), Server: "azure", Operation: "STOW", RequestID: "a3c1f09be2d47715", Side: "token", ErrorCode: "AUTH-001",
			Cause: "Entra ID: the client secret has expired", Advice: "create a new secret in Entra ID and save it in /etc/orthanc/azure.secret", Size: 3_000_000,
		},
		{
			Time: time.Now().Add(-4 * time.Minute), Server: "teleradiology", Operation: "STOW", RequestID: "b3c1f09be2d47715", Side: "archive", ErrorCode: "NET-002",
			Cause: night.Archive.Problem.Cause, Advice: night.Archive.Problem.Remedy().Advice, Size: 41_200_000,
		},
	}, s.failures...)
	s.failures[0].Job, s.failures[0].Study, s.failures[0].Unsent = "7f2d", waitingStudy, true
	s.backlog.entries = undeliveredScene().backlog.entries[2:]
	s.takeLastMemberOffline(38 * time.Minute)
	s.report = doctor.Report{Time: time.Now(), Groups: []doctor.Group{
		{Name: "this machine", Findings: []doctor.Finding{
			{Name: "open files", State: doctor.StateOK, Observed: "41 of 65536 in use"},
			{Name: "disk", State: doctor.StateNote, Observed: "4 GB free in /var/lib/orthanc"},
		}},
		{Name: "server azure", Findings: []doctor.Finding{
			{Name: "provider clock", State: doctor.StateOK, Observed: "within 1 s of this machine"},
			{Name: "token", State: doctor.StateFailed, Observed: azure.LastError, Fix: s.failures[0].Advice},
		}},
	}}
	return s
}

// outageScene has one instance and one archive, which has responded with 503 to the uploads of 41 studies.
func outageScene() *nodeScene {
	const reason, advice = "the archive is overloaded or down for maintenance (STOW returned HTTP 503)", "ask the archive's operator, or check its log or status page"
	s := healthyScene()
	s.servers = s.servers[:1]
	s.failures = nil
	s.backlog.isManual = true
	s.cluster = diagnosis.ClusterStatus{}
	s.status.Backend.Name = "memory"
	azure := &s.servers[0]
	azure.Archive = transfers.ArchiveStatus{State: transfers.ArchiveRefuses, Since: ago(45 * time.Minute), Problem: &problem.Problem{Cause: reason, Hints: []string{advice}}}
	azure.LastSent = ago(50 * time.Minute)
	azure.LastDay.Failed[23] = 41
	for i := range 41 {
		study := fmt.Sprintf("%x-4f66fb14-03f4081b", sha256.Sum256([]byte{byte(i)}))[56:]
		at := time.Now().Add(time.Duration(i-45) * time.Minute)
		s.backlog.entries = append(s.backlog.entries, resend.Entry{Server: "azure", Study: study, State: resend.StateWaiting, Instances: make([]string, 30+i), Since: at, Cause: cause.Text(reason)})
		s.failures = slices.Insert(s.failures, 0, transfers.Failure{
			Time: at, Server: "azure", Operation: "STOW", RequestID: study, Study: study, Job: fmt.Sprint("job-", i), Unsent: true, Cause: reason, Advice: advice,
		})
	}
	return s
}

// forwardingOutageScene is like outageScene, but the server has Forward, so only the first two studies were tried.
func forwardingOutageScene() *nodeScene {
	s := outageScene()
	s.backlog.isManual = false
	s.failures = s.failures[len(s.failures)-2:]
	s.servers[0].LastDay.Failed[23] = 14
	s.servers[0].Forward = diagnosis.StatusOfForwarding(forward.Status{IsWorking: true, DueAt: s.backlog.entries[2].Since})
	for i := range s.backlog.entries {
		e := &s.backlog.entries[i]
		e.IsQueued = i >= 2
		e.NextAttemptAt = time.Now().Add(150 * time.Second)
		e.Label = "unsent-901f0bba0e418934"
	}
	return s
}

// hostileScene has markup, scripts and control characters in every text field.
func hostileScene() *nodeScene {
	evil := func(where string) string {
		return `</td><img src=x onerror="window.harm=1"><script>window.harm=1</script>{{.}}` + "\u202e\x1b[2J\x00" + where + strings.Repeat("W", 300)
	}
	s := failingScene()
	s.degrade = degradeBy(evil("reason"))
	s.status.Backend = diagnosis.BackendStatus{Name: evil("backend"), State: evil("state")}
	for i := range s.servers {
		v := &s.servers[i]
		v.Name, v.URL, v.Sharing, v.Source, v.KeyPrefix = fmt.Sprint(i, evil("name")), "javascript:window.harm=1//"+evil("url"), evil("sharing"), evil("source"), evil("key")
		v.LastError, v.Hint, v.LastErrorCode = evil("words"), evil("cause")+"; "+evil("do"), evil("code")
		v.Archive.Cause, v.Archive.Advice, v.Archive.Reason = evil("cause"), evil("do"), evil("reason")
		v.TokenProblem = &problem.Problem{Code: v.LastErrorCode, Cause: evil("cause"), Hints: []string{evil("do")}}
		if v.Archive.Fails() {
			v.Archive.Problem = &problem.Problem{Code: evil("code"), Message: evil("reason"), Cause: evil("cause"), Hints: []string{evil("do")}}
		}
	}
	for i := range s.cluster.Members {
		m := &s.cluster.Members[i]
		m.Name, m.Address, m.State, m.Version, m.ID = evil("name"), evil("address"), evil("state"), evil("version"), fmt.Sprint(i, evil("id"))
		m.Sending, m.Page = diagnosis.SendingState(evil("sending")), "javascript:window.harm=1//"+m.Page
	}
	for i := range s.failures {
		f := &s.failures[i]
		f.Server, f.Operation, f.Cause, f.Advice, f.RequestID = evil("server"), evil("operation"), evil("cause"), evil("do"), fmt.Sprint(i, evil("id"))
		f.Job, f.Study, f.ArchiveText = evil("job"), evil("study"), evil("said")
	}
	s.status.Instance, s.cluster.Offline[0].Name, s.cluster.Offline[0].Address = evil("instance"), evil("name"), evil("address")
	s.status.ExpiringCredentials = []diagnosis.CredentialExpiry{{Text: evil("text"), Advice: evil("do")}}
	s.backlog.entries = []resend.Entry{{Server: evil("server"), Study: evil("study"), State: resend.StateWaiting, Cause: cause.Text(evil("cause")), Label: evil("label")}}
	s.backlog.progress = resend.Progress{Requested: 2, Remaining: 1, Error: evil("error")}
	s.report.Groups = []doctor.Group{{Name: evil("group"), Findings: []doctor.Finding{{Name: evil("name"), State: doctor.StateFailed, Observed: evil("seen"), Fix: evil("do")}}}}
	return s
}

// largeScene has 200 servers, of which 7 fail, and 12 members.
func largeScene() *nodeScene {
	s := healthyScene()
	s.servers = nil
	for i := range 200 {
		one := healthyServer(fmt.Sprintf("clinic-%03d", i+1), fmt.Sprintf("https://clinic-%03d.example/dicom-web/", i+1), time.Duration(i%59+1)*time.Minute)
		if i%30 == 5 {
			one.Archive = rejectingArchive()
		}
		s.servers = append(s.servers, one)
	}
	s.cluster, s.status.Members = fleetOf(12), 12
	return s
}
