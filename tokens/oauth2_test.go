package tokens

import (
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/oauth2"
)

func TestOAuth2_ReturnsTheReplacementOfADeletedToken(t *testing.T) {
	proc := newTestProcess(t, newFakeProvider(time.Hour))
	adapter := proc.source.OAuth2()
	if _, err := adapter.Token(); err != nil {
		t.Fatal(err)
	}
	if _, _, err := proc.source.Invalidate(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got, err := adapter.Token(); err != nil || got.AccessToken != "tok-2" {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestOAuth2_ReuseTokenSourceFollowsADelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		idp := newFakeProvider(time.Hour)
		proc := newTestProcess(t, idp)
		reused := oauth2.ReuseTokenSource(nil, proc.source.OAuth2())
		first, err := reused.Token()
		if err != nil || !first.Valid() || first.ExpiresIn < 3500 || time.Until(first.Expiry) > 11*time.Second {
			t.Fatalf("got %+v, %v", first, err)
		}
		if again, _ := proc.source.OAuth2().Token(); again == first {
			t.Error("two callers got the same Token, to which x/oauth2 writes")
		}
		if err := proc.manager.Clear(t.Context()); err != nil {
			t.Fatal(err)
		}
		for range 100 {
			time.Sleep(2 * time.Second)
			if got, err := reused.Token(); err != nil || got.AccessToken != "tok-2" {
				t.Fatalf("after Clear, got %+v, %v", got, err)
			}
		}
		if idp.requestCount() != 2 {
			t.Errorf("the short Expiry has caused %d token requests, want 2", idp.requestCount())
		}
	})
}

func TestOAuth2_ExpiryNeverExceedsTheRealOne(t *testing.T) {
	proc := newTestProcess(t, newFakeProvider(8*time.Second))
	got, err := proc.source.OAuth2().Token()
	if err != nil || got.Expiry.After(proc.source.Held().Expiry()) {
		t.Errorf("got %+v, %v", got, err)
	}
}
