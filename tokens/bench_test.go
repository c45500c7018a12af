package tokens

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"golang.org/x/oauth2"

	"orthanc-oauth/backend"
	"orthanc-oauth/tokens/provider"
)

// newBenchSource is like newTestProcess, for benchmarks.
func newBenchSource(b testing.TB) *Source {
	b.Helper()
	clock := backend.NewClock(nil)
	store := backend.NewMemory(clock)
	m, err := New(Config{Backend: store, Clock: clock})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		_ = m.Close(context.Background())
		_ = store.Close(context.Background())
	})
	s, err := m.Set(SourceConfig{Name: "pacs", Credential: testCredential("s"), Provider: newFakeProvider(time.Hour)})
	if err != nil {
		b.Fatal(err)
	}
	if _, err := s.Token(b.Context()); err != nil {
		b.Fatal(err)
	}
	return s
}

// newReuseTokenSource returns the baseline that a Go program has without this package: a cached
// token behind a mutex.
func newReuseTokenSource() oauth2.TokenSource {
	return oauth2.ReuseTokenSource(&oauth2.Token{AccessToken: "tok", Expiry: time.Now().Add(time.Hour)}, nil)
}

// BenchmarkFresh compares a fresh token with oauth2.ReuseTokenSource, in one run:
//
//	go test -bench Fresh -cpu 2 ./tokens
func BenchmarkFresh(b *testing.B) {
	s, ts := newBenchSource(b), newReuseTokenSource()
	ctx := b.Context()
	b.Run("serial/Source", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if _, err := s.Token(ctx); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("serial/ReuseTokenSource", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if _, err := ts.Token(); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("serial/OAuth2", func(b *testing.B) {
		adapter := s.OAuth2()
		b.ReportAllocs()
		for b.Loop() {
			if _, err := adapter.Token(); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("parallel/Source", func(b *testing.B) {
		b.ReportAllocs()
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				if _, err := s.Token(ctx); err != nil {
					b.Fatal(err)
				}
			}
		})
	})
	b.Run("parallel/ReuseTokenSource", func(b *testing.B) {
		b.ReportAllocs()
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				if _, err := ts.Token(); err != nil {
					b.Fatal(err)
				}
			}
		})
	})
}

// BenchmarkUse measures a cached token including the cache hit metrics.
func BenchmarkUse(b *testing.B) {
	s := newBenchSource(b)
	ctx := b.Context()
	b.ReportAllocs()
	for b.Loop() {
		if _, err := s.useToken(ctx); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkAccepted measures the cost that each response of the server adds.
func BenchmarkAccepted(b *testing.B) {
	s := newBenchSource(b)
	t, err := s.useToken(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		s.recordAcceptance(t)
	}
}

// stubAttempts returns a fixed response without using the network.
type stubAttempts struct{ resp http.Response }

func (*stubAttempts) Repeatable() bool                     { return false }
func (*stubAttempts) Rewind() bool                         { return false }
func (*stubAttempts) Strays(*http.Response) bool           { return false }
func (a *stubAttempts) Send(Token) (*http.Response, error) { return &a.resp, nil }

// BenchmarkExchange measures the overhead for a request that is accepted at once.
func BenchmarkExchange(b *testing.B) {
	s, n := newBenchSource(b), &stubAttempts{http.Response{StatusCode: http.StatusOK, Header: http.Header{}}}
	req, err := http.NewRequestWithContext(b.Context(), http.MethodGet, "https://pacs.example", nil)
	if err != nil {
		b.Fatal(err)
	}
	req.Header.Set("Accept", "application/dicom+json")
	b.ReportAllocs()
	for b.Loop() {
		if resp, _, err := s.Exchange(req, n); err != nil || resp != &n.resp {
			b.Fatal(err)
		}
	}
}

// BenchmarkSeal measures sealing and opening one token.
func BenchmarkSeal(b *testing.B) {
	s, err := newSealer(testCredential("s"))
	if err != nil {
		b.Fatal(err)
	}
	v := somePayload()
	v.token = string(bytes.Repeat([]byte("x"), 2048))
	someStamp := stampOf(s, v)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := s.open(backend.Entry{Stamp: someStamp, Value: s.seal(someStamp, v)}); err != nil {
			b.Fatal(err)
		}
	}
}

func TestHotPath_AllocatesNothing(t *testing.T) {
	s, n := newBenchSource(t), &stubAttempts{http.Response{StatusCode: http.StatusOK, Header: http.Header{}}}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://pacs.example", nil)
	if err != nil {
		t.Fatal(err)
	}
	for name, f := range map[string]func(){
		"Token":    func() { _, _ = s.Token(req.Context()) },
		"Use":      func() { _, _ = s.useToken(req.Context()) },
		"Exchange": func() { _, _, _ = s.Exchange(req, n) },
	} {
		if got := testing.AllocsPerRun(100, f); got != 0 {
			t.Errorf("%s: %v allocations", name, got)
		}
	}
}

// BenchmarkReplace removes a quarter of the tenants, each of which has had an error. The time for each
// removed tenant must at most double among ten times as many.
func BenchmarkReplace(b *testing.B) {
	for _, count := range []int{1000, 10_000} {
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			m, err := Open(Config{Backend: backend.NewMemory(nil)}, tenantServers(count, refusingAccount{})...)
			if err != nil {
				b.Fatal(err)
			}
			defer m.Close(context.Background())
			all := m.Sources()
			removed := count / 4
			for b.Loop() {
				b.StopTimer()
				if err := m.Replace(all); err != nil {
					b.Fatal(err)
				}
				for _, s := range all {
					_, _ = s.Token(b.Context())
					m.metrics.countFailure(s.name, provider.CodeCredentials) // The backoff allows no further token request.
				}
				b.StartTimer()
				if err := m.Replace(all[removed:]); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.Elapsed())/float64(b.N*removed), "ns/tenant")
		})
	}
}
