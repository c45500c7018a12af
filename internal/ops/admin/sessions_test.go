package admin

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSessions_LinkWorksOnceWithinAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s sessionStore
		if _, ok := s.redeemLink(""); ok || s.hasSession("") {
			t.Fatal("somebody came in without a link")
		}
		late, code := s.newLink(), s.newLink()
		session, ok := s.redeemLink(code)
		if !ok || !s.hasSession(session) {
			t.Fatal("not let in")
		}
		if _, again := s.redeemLink(code); again {
			t.Error("a link worked twice")
		}
		if s.hasSession(late) {
			t.Error("a link is as good as a session")
		}
		time.Sleep(linkLifetime)
		if _, ok := s.redeemLink(late); ok {
			t.Error("a link worked after its minute")
		}
		time.Sleep(sessionLifetime)
		if s.hasSession(session) {
			t.Error("a session never ends")
		}
	})
}

func TestSessions_AreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s sessionStore
		first, _ := s.redeemLink(s.newLink())
		last := ""
		for range maxSessions {
			time.Sleep(time.Second)
			last, _ = s.redeemLink(s.newLink())
		}
		if len(s.active) != maxSessions || s.hasSession(first) || !s.hasSession(last) {
			t.Errorf("%d sessions; the first is %v, the last %v", len(s.active), s.hasSession(first), s.hasSession(last))
		}
	})
}
