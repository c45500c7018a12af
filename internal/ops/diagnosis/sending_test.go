package diagnosis

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

func workingServer(name string) ServerStatus {
	return ServerStatus{Name: name, TokenValid: true, Archive: transfers.ArchiveStatus{State: transfers.ArchiveOK}, LastSent: "2026-12-19T12:00:00Z"}
}

func modified(s ServerStatus, change func(*ServerStatus)) ServerStatus {
	change(&s)
	return s
}

func serverWithExpiredSecret(name string, valid bool) ServerStatus {
	return modified(workingServer(name), func(s *ServerStatus) {
		s.TokenValid, s.LastError = valid, "AADSTS7000222: expired"
		s.TokenProblem = problem.FromTokenStatus(tokens.SourceStatus{LastError: "AUTH-001", Err: new(provider.Error).WithHint(hint.New("Entra ID: the client secret has expired", "add one"))})
	})
}

func unreachableServer(name string) ServerStatus {
	return modified(workingServer(name), func(s *ServerStatus) {
		s.Archive = transfers.ArchiveStatus{State: transfers.ArchiveUnreachable, Problem: &problem.Problem{
			Code: "NET-002", Message: "refused", Cause: "the archive is down", Hints: []string{"start it"},
		}}
	})
}

// serverWithTokenTimeout is a server whose last request got no token, although no token request has
// failed.
func serverWithTokenTimeout(name string, valid bool) ServerStatus {
	return modified(workingServer(name), func(s *ServerStatus) {
		s.TokenValid, s.NoToken = valid, &problem.Problem{Code: "NET-001", Message: "no token in time", Hints: []string{"wait"}}
	})
}

func summarize(servers ...ServerStatus) SendingSummary {
	return *SummarizeSending(Assess(nil, Fleet{}, func() []ServerStatus { return servers }).Servers)
}

func TestSummarizeSending_DescribesEachState(t *testing.T) {
	const secret = "Entra ID: the client secret has expired."
	idle := ServerStatus{Name: "idle", Archive: transfers.ArchiveStatus{State: transfers.ArchiveUnknown}}
	for name, c := range map[string]struct {
		servers []ServerStatus
		want    SendingSummary
	}{
		"no server":        {nil, SendingSummary{State: SendingUnknown, Text: "No server is configured.", Advice: "add an archive to Servers in the configuration, or run orthanc-oauth init"}},
		"only queries":     {[]ServerStatus{modified(workingServer("a"), func(s *ServerStatus) { s.LastSent = "" })}, SendingSummary{State: SendingUnknown, Text: "Nothing has been sent since the start.", Remedy: hint.Do("use Test, or {command}, to check the token and the connection", hint.Command{"test", "a"})}},
		"nothing sent":     {[]ServerStatus{idle}, SendingSummary{State: SendingUnknown, Text: "Nothing has been sent since the start.", Remedy: hint.Do("use Test, or {command}, to check the token and the connection", hint.Command{"test", "idle"})}},
		"all is well":      {[]ServerStatus{workingServer("a"), idle}, SendingSummary{State: SendingOK, Text: "Uploads are working."}},
		"no token":         {[]ServerStatus{serverWithExpiredSecret("a", false), idle}, SendingSummary{State: SendingStopped, Text: "Cannot send to a. " + secret, Advice: "add one", Detail: "AADSTS7000222: expired"}},
		"token ends":       {[]ServerStatus{workingServer("b"), serverWithExpiredSecret("a", true)}, SendingSummary{State: SendingAtRisk, Text: "Uploads to a will fail in 0 s. " + secret, Advice: "add one", Detail: "AADSTS7000222: expired"}},
		"archive down":     {[]ServerStatus{workingServer("b"), unreachableServer("a")}, SendingSummary{State: SendingPartial, Text: "Cannot send to a. The archive is down.", Advice: "start it", Detail: "NET-002: refused"}},
		"two reasons":      {[]ServerStatus{unreachableServer("a"), serverWithExpiredSecret("b", false), unreachableServer("c")}, SendingSummary{State: SendingStopped, Text: "Cannot send to a, c. The archive is down. 1 more server fails for another reason.", Advice: "start it", Detail: "NET-002: refused"}},
		"no token in time": {[]ServerStatus{serverWithTokenTimeout("a", false)}, SendingSummary{State: SendingStopped, Text: "Cannot send to a. No token in time.", Advice: "wait", Detail: "NET-001: no token in time"}},
		"token came back":  {[]ServerStatus{serverWithTokenTimeout("a", true)}, SendingSummary{State: SendingOK, Text: "Uploads are working."}},
	} {
		for i := range c.servers {
			c.servers[i].Problem = WorstProblem(&c.servers[i])
		}
		if got := summarize(c.servers...); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s:\n got %+v\nwant %+v", name, got, c.want)
		}
	}
}

func TestWorstProblem_UsesTheCodesAdviceWithoutAHint(t *testing.T) {
	s := modified(serverWithExpiredSecret("a", false), func(s *ServerStatus) {
		s.TokenProblem = problem.FromTokenStatus(tokens.SourceStatus{LastError: "NET-003"})
	})
	if got := WorstProblem(&s); got.Cause != "the TLS connection failed" || got.Advice == "" || got.Side != "token" || got.StillWorks {
		t.Errorf("%+v", got)
	}
}

func TestProblemsOf_ListsAFailingArchiveFirstUnlessThereIsNoToken(t *testing.T) {
	for valid, sides := range map[bool]string{true: "archive token", false: "token"} {
		s := serverWithExpiredSecret("a", valid)
		s.Archive = unreachableServer("a").Archive
		var got []string
		for _, p := range ProblemsOf(&s) {
			got = append(got, p.Side)
		}
		wantEqual(t, "sides", strings.Join(got, " "), sides)
	}
}

func TestSummarizeSending_MentionsAJobThatFailedAfterItsUploadSucceeded(t *testing.T) {
	failedAt := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	for lastSent, want := range map[string]string{
		"2030-01-01T11:59:59.5Z": "The last job for a failed in Orthanc. Unreadable response.",
		"2030-01-01T12:00:00.5Z": "Uploads are working.",
	} {
		server := ServerStatus{Name: "a", LastSent: lastSent, LastFailedUpload: &transfers.Failure{Time: failedAt, Job: "7f2d", Cause: "unreadable response"}}
		wantEqual(t, lastSent, summarize(server).Text, want)
	}
}

func TestSummarizeSending_DoesNotCallFailedQueriesFailedUploads(t *testing.T) {
	queries := ServerStatus{Name: "a", Problem: &ServerProblem{Cause: "the token is rejected", QueriesOnly: true}}
	uploads := ServerStatus{Name: "b", Problem: &ServerProblem{Cause: "the storage is full"}}
	if got := summarize(queries); got.Text != "Queries to a fail. The token is rejected." || got.State != SendingUnknown {
		t.Errorf("only queries fail: %q", got)
	}
	if got := summarize(queries, uploads).Text; got != "Cannot send to b. The storage is full." {
		t.Errorf("uploads fail too: %q", got)
	}
}
