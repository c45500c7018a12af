package tokens

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/tokens/provider"
)

// checkCounts checks the token request counts of the process. Virtual time starts at the beginning
// of a month.
func (p *testProcess) checkCounts(minute, day, month, alone int) {
	p.t.Helper()
	a := p.source.Status().Asked
	if a.Minute != minute || a.Day != day || a.Month != month || a.Alone != alone {
		p.t.Errorf("%+v, want %d, %d, %d, and %d without sharing", a.Counts, minute, day, month, alone)
	}
}

// countHourlyTokenRequests uses one-hour tokens for the given number of hours and returns how many
// were requested.
func countHourlyTokenRequests(t *testing.T, budget Budget, hours int) int {
	t.Helper()
	p := newFakeProvider(time.Hour)
	p.latency = 2 * time.Second
	proc := newTestProcess(t, p)
	s := proc.mustSet(SourceConfig{Name: "pacs", Credential: testCredential("s"), Provider: p, Budget: budget})
	if _, err := s.Token(t.Context()); err != nil {
		t.Fatal(err)
	}
	for start := time.Now(); time.Since(start) < time.Duration(hours)*time.Hour; time.Sleep(time.Second) {
		before := time.Now()
		if tok, err := s.Token(t.Context()); err != nil || !tok.Valid() || time.Since(before) != 0 {
			t.Fatalf("after %v: waited %v, %v", time.Since(start), time.Since(before), err)
		}
	}
	return p.requestCount()
}

func TestBudget_StretchRenewsLateWithoutBlockingCallers(t *testing.T) {
	testenv.SkipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		const hours = 200
		plain := countHourlyTokenRequests(t, Budget{PerMonth: 1}, hours)
		stretched := countHourlyTokenRequests(t, Budget{PerMonth: 1, Stretch: true}, hours)
		// Each token is usable for 59 minutes, minus the time reserved for its refresh.
		if least := hours * 60 / 59; stretched < least || stretched > least+5 {
			t.Errorf("%d tokens for %d hours, %d if they are not stretched", stretched, hours, plain)
		}
		if plain < stretched+10 {
			t.Errorf("%d tokens if they are not stretched: no more than %d", plain, stretched)
		}
	})
}

func TestBudget_StretchBeginsAtTheWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proc := newTestProcess(t, newFakeProvider(time.Hour))
		proc.source = proc.mustSet(SourceConfig{
			Name: "pacs", Credential: testCredential("s"), Provider: proc.idp, RefreshBuffer: 10 * time.Minute,
			Budget: Budget{PerDay: 4, WarnAt: 75, Stretch: true},
		})
		for n := 1; n <= 4; n++ {
			proc.mustToken()
			late := proc.source.Status().RefreshIn > 55*time.Minute
			if nearLimit := proc.source.Status().Asked.Near(); nearLimit != (n >= 3) || late != nearLimit {
				t.Errorf("%d of 4: near %v, renewed late %v", n, nearLimit, late)
			}
			time.Sleep(time.Hour)
		}
	})
}

// Two processes that share tokens exchange their counts inside the sealed tokens.
func TestAsked_CountsTheWholeFleet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := backend.NewClock(nil)
		shared := backend.NewMemory(clock)
		p := newFakeProvider(time.Hour)
		a, b := joinBackend(t, p, shared, clock), joinBackend(t, p, shared, clock)
		a.source.recordAcceptance(a.expectToken("tok-1"))
		b.source.recordAcceptance(b.expectToken("tok-1"))
		a.checkCounts(1, 1, 1, 1)
		time.Sleep(time.Hour)
		b.expectToken("tok-2")
		a.checkCounts(1, 2, 2, 2) // b has now reported that it used the first token too
		time.Sleep(24 * time.Hour)
		a.checkCounts(0, 0, 2, 2)
		a.expectToken("tok-3")
		b.checkCounts(1, 1, 3, 3)
		time.Sleep(30 * 24 * time.Hour)
		a.checkCounts(0, 0, 0, 0)
	})
}

// A restarted process continues from the counts of the others. If the whole fleet restarts, it
// reports that its counts do not cover the whole month.
func TestAsked_AfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := backend.NewClock(nil)
		shared := backend.NewMemory(clock)
		p := newFakeProvider(time.Hour)
		joinBackend(t, p, shared, clock).expectToken("tok-1")
		time.Sleep(30 * time.Minute)
		one := joinBackend(t, p, shared, clock)
		one.expectToken("tok-1")
		one.checkCounts(0, 1, 1, 1)
		if text := one.source.Status().Asked.String(); strings.Contains(text, "since") {
			t.Errorf("after one instance restarted: %s", text)
		}
		all := newTestProcess(t, p)
		all.expectToken("tok-2")
		all.checkCounts(1, 1, 1, 1)
		if text := all.source.Status().Asked.String(); text != "1 tokens requested this month, counted since 2000-01-01 00:30:00 UTC" {
			t.Errorf("after all instances restarted: %s", text)
		}
	})
}

func TestAsked_CountsWhatReachedTheProvider(t *testing.T) {
	for name, c := range map[string]struct {
		err  error
		want int
	}{
		"refused":     {&provider.Error{Code: provider.CodeCredentials, Status: 401}, 1},
		"no answer":   {&provider.Error{Code: provider.CodeTimeout, Reach: provider.Unanswered}, 1},
		"another's":   {errors.New("of an embedder's"), 1},
		"unreachable": {&provider.Error{Code: provider.CodeConnection, Reach: provider.Unreachable}, 0},
	} {
		proc := newTestProcess(t, &fakeProvider{respond: func(int) (provider.Response, error) { return provider.Response{}, c.err }})
		if _, err := proc.source.Token(t.Context()); err == nil {
			t.Fatal(name)
		}
		if got := proc.source.Status().Asked.Month; got != c.want {
			t.Errorf("%s: %d", name, got)
		}
	}
}

func TestAsked_SurvivesANewSecretAndIsPerClient(t *testing.T) {
	proc := newTestProcess(t, newFakeProvider(time.Hour))
	proc.mustToken()
	proc.mustSet(SourceConfig{Name: "pacs", Credential: testCredential("x"), Provider: proc.idp})
	if got := proc.source.Status().Asked.Month; got != 1 {
		t.Errorf("with a new secret: %d", got)
	}
	other := testCredential("s")
	other.ClientID = "other"
	if got := proc.mustSet(SourceConfig{Name: "pacs", Credential: other, Provider: proc.idp}).Status().Asked.Month; got != 0 {
		t.Errorf("of another client: %d", got)
	}
}

func TestAsked_StringNamesThePeriodNearestItsLimit(t *testing.T) {
	for _, c := range []struct {
		budget    Budget
		nearLimit bool
		want      string
	}{
		{Budget{}, false, "8 tokens requested this month"},
		{Budget{PerMonth: 10}, true, "8 of 10 tokens requested this month"},
		{Budget{PerMonth: 11}, false, "8 of 11 tokens requested this month"},
		{Budget{PerMonth: 10, WarnAt: 81}, false, "8 of 10 tokens requested this month"},
		{Budget{PerDay: 5, PerMonth: 10}, true, "8 of 10 tokens requested this month"},
		{Budget{PerDay: 3, PerMonth: 20}, false, "2 of 3 tokens requested today"},
		{Budget{PerDay: 2}, true, "2 of 2 tokens requested today"},
	} {
		a := Asked{Budget: c.budget}
		a.Day, a.Month = 2, 8
		if a.String() != c.want || a.Near() != c.nearLimit {
			t.Errorf("%+v: %s, near %v", c.budget, a, a.Near())
		}
	}
}

func TestAsked_IsExportedAsMetrics(t *testing.T) {
	proc := newTestProcess(t, newFakeProvider(time.Hour))
	proc.mustSet(SourceConfig{Name: "pacs", Credential: testCredential("s"), Provider: proc.idp, Budget: Budget{PerMonth: 1000}})
	proc.mustToken()
	err := testutil.GatherAndCompare(proc.reg, strings.NewReader(`
# HELP orthanc_oauth_token_budget Number of token requests that TokenBudget allows, by period.
# TYPE orthanc_oauth_token_budget gauge
orthanc_oauth_token_budget{period="month",server="pacs"} 1000
# HELP orthanc_oauth_tokens_without_sharing Minimum number of token requests that the fleet would have made this month without sharing tokens.
# TYPE orthanc_oauth_tokens_without_sharing gauge
orthanc_oauth_tokens_without_sharing{server="pacs"} 1
`), "orthanc_oauth_token_budget", "orthanc_oauth_tokens_without_sharing")
	if err != nil {
		t.Error(err)
	}
}
