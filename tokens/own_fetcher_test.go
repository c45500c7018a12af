package tokens

import (
	"math"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/tokens/provider"
)

func fetcherOf(resp provider.Response) *fakeProvider {
	return &fakeProvider{respond: func(int) (provider.Response, error) { return resp, nil }}
}

func TestOwnFetcher_LongLifetimeIsShortened(t *testing.T) {
	for _, lifetime := range []time.Duration{30 * provider.MaxLifetime, math.MaxInt64} {
		fetcher := fetcherOf(provider.Response{AccessToken: provider.NewSecret("own"), Scheme: "Bearer", Lifetime: lifetime})
		token := newTestProcess(t, fetcher).mustToken()
		if left := time.Until(token.Expiry()); token.Header() != "Bearer own" || left > provider.MaxLifetime || fetcher.requestCount() != 1 {
			t.Errorf("the header is %q, valid for %v, after %d token requests", token.Header(), left, fetcher.requestCount())
		}
	}
}

func TestOwnFetcher_EmptySchemeSendsOnlyTheToken(t *testing.T) {
	token := newTestProcess(t, fetcherOf(provider.Response{AccessToken: provider.NewSecret("own"), Lifetime: time.Hour})).mustToken()
	if token.Header() != "own" || token.Reveal() != "own" || token.Scheme() != "" {
		t.Errorf("the header is %q, the token %q, and the scheme %q", token.Header(), token.Reveal(), token.Scheme())
	}
}

func TestOwnFetcher_MistakeIsNamed(t *testing.T) {
	token := provider.NewSecret("canary")
	for name, c := range map[string]struct {
		resp provider.Response
		want string
	}{
		"no token":              {provider.Response{Scheme: "Bearer", Lifetime: time.Hour}, "AccessToken"},
		"a token as the scheme": {provider.Response{AccessToken: token, Scheme: strings.Repeat("canary", 50), Lifetime: time.Hour}, "Scheme"},
		"no lifetime":           {provider.Response{AccessToken: token, Scheme: "Bearer", Assumed: true}, "Lifetime"},
		"seconds as a Duration": {provider.Response{AccessToken: token, Scheme: "Bearer", Lifetime: 3600}, "Lifetime"},
	} {
		fetcher := fetcherOf(c.resp)
		_, err := newTestProcess(t, fetcher).source.Token(t.Context())
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "canary") || fetcher.requestCount() != 1 {
			t.Errorf("%s: %v, after %d token requests", name, err, fetcher.requestCount())
		}
	}
}
