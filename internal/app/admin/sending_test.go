package admin

import (
	"testing"

	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/app/transfers"
)

func working(name string) ServerStatus {
	return ServerStatus{Name: name, TokenValid: true, Archive: transfers.ArchiveStatus{State: transfers.ArchiveOK}, LastSent: "2026-12-19T12:00:00Z"}
}

func with(s ServerStatus, change func(*ServerStatus)) ServerStatus {
	change(&s)
	return s
}

func expired(name string, valid bool) ServerStatus {
	return with(working(name), func(s *ServerStatus) {
		s.TokenValid, s.LastErrorCode = valid, "AUTH-001"
		s.LastError, s.Hint = "AADSTS7000222: expired", "Entra ID: the client secret has expired; add one"
	})
}

func down(name string) ServerStatus {
	return with(working(name), func(s *ServerStatus) {
		s.Archive = transfers.ArchiveStatus{State: transfers.ArchiveUnreachable, Cause: "the archive is down", Do: "start it", Reason: "NET-002: refused"}
	})
}

// waited is a server whose last request got no token, although no token request has failed.
func waited(name string, valid bool) ServerStatus {
	return with(working(name), func(s *ServerStatus) {
		s.TokenValid, s.NoToken = valid, &problem.Trouble{Code: "NET-001", Message: "no token in time", Do: []string{"wait"}}
	})
}

func TestSending_OneSentence(t *testing.T) {
	const secret = "Entra ID: the client secret has expired."
	idle := ServerStatus{Name: "idle", Archive: transfers.ArchiveStatus{State: transfers.ArchiveUnknown}}
	for name, c := range map[string]struct {
		servers []ServerStatus
		want    Sending
	}{
		"no server":        {nil, Sending{State: SendsUnknown, Text: "No server is configured, so no images go out.", Do: "add one to Servers"}},
		"only queries":     {[]ServerStatus{with(working("a"), func(s *ServerStatus) { s.LastSent = "" })}, Sending{State: SendsUnknown, Text: "Nothing has been sent since the start.", Do: "Test shows whether a server would take images"}},
		"nothing sent":     {[]ServerStatus{idle}, Sending{State: SendsUnknown, Text: "Nothing has been sent since the start.", Do: "Test shows whether a server would take images"}},
		"all is well":      {[]ServerStatus{working("a"), idle}, Sending{State: SendsAll, Text: "Images go out."}},
		"no token":         {[]ServerStatus{expired("a", false), idle}, Sending{SendsNothing, "Images do not go out to a. " + secret, "add one", "AADSTS7000222: expired"}},
		"token ends":       {[]ServerStatus{working("b"), expired("a", true)}, Sending{SendsAtRisk, "Images go out, but soon not to a. " + secret, "add one", "AADSTS7000222: expired"}},
		"archive down":     {[]ServerStatus{working("b"), down("a")}, Sending{SendsPartly, "Images do not go out to a. The archive is down.", "start it", "NET-002: refused"}},
		"two reasons":      {[]ServerStatus{down("a"), expired("b", false), down("c")}, Sending{SendsNothing, "Images do not go out to a, c. The archive is down. 1 more server fails for another reason.", "start it", "NET-002: refused"}},
		"no token in time": {[]ServerStatus{waited("a", false)}, Sending{SendsNothing, "Images do not go out to a. No token in time.", "wait", "NET-001: no token in time"}},
		"token came back":  {[]ServerStatus{waited("a", true)}, Sending{State: SendsAll, Text: "Images go out."}},
	} {
		for i := range c.servers {
			c.servers[i].Trouble = TroubleOf(&c.servers[i])
		}
		if got := *SendingOf(c.servers); got != c.want {
			t.Errorf("%s:\n got %+v\nwant %+v", name, got, c.want)
		}
	}
}

func TestTrouble_WithoutAHintTheCodeSaysWhatToDo(t *testing.T) {
	s := with(expired("a", false), func(s *ServerStatus) { s.Hint, s.LastErrorCode = "", "NET-003" })
	if got := TroubleOf(&s); got.Cause != "TLS failed" || got.Do == "" || got.Half != "token" || got.Passing {
		t.Errorf("%+v", got)
	}
}
