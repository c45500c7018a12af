package tokens

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/tokens/provider"
)

// cancelledPart is an Account, an Asserter or a Transport whose own context has been cancelled.
type cancelledPart struct{ err error }

func (p cancelledPart) Fetch(context.Context) (provider.Response, error) {
	return provider.Response{}, p.err
}

func (p cancelledPart) Probe(context.Context) error { return p.err }

func (p cancelledPart) Assertion(string, time.Time) (provider.Secret, error) {
	return provider.Secret{}, p.err
}

func (p cancelledPart) RoundTrip(*http.Request) (*http.Response, error) { return nil, p.err }

// serversWithCancelledContext returns a server for each way in which a program can bring its own context.
func serversWithCancelledContext() map[string]Server {
	part := cancelledPart{fmt.Errorf("vault: %w", context.Canceled)}
	ended, cancel := context.WithCancel(context.WithValue(context.Background(), oauth2.HTTPClient, &http.Client{Transport: part}))
	cancel()
	library := &clientcredentials.Config{TokenURL: "https://idp.invalid/token?key=canary", ClientID: "robot"}
	withClient := func(client provider.Config) Server {
		server := serverWithSecret(1, nil)
		client.TokenEndpoint = library.TokenURL
		client.ClientID = library.ClientID
		server.Client = client
		return server
	}
	return map[string]Server{
		"a token source":           serverWithSecret(1, provider.FromTokenSource(library.TokenSource(ended))),
		"an Account":               serverWithSecret(1, part),
		"an Account with an Error": serverWithSecret(1, cancelledPart{&provider.Error{Code: provider.CodeConnection, Err: context.Canceled}}),
		"an Asserter":              withClient(provider.Config{AuthStyle: provider.AuthAssertionFile, Assertion: part, Transport: part}),
		"a Transport":              withClient(provider.Config{ClientSecret: provider.NewSecret("canary-secret"), Transport: part}),
	}
}

// watchedManager is a manager with one server, and the places in which it can raise an alarm.
type watchedManager struct {
	*Manager
	source   *Source
	log      *logtest.Buffer
	registry *prometheus.Registry
}

func openWatched(t *testing.T, cache backend.Backend, server Server) watchedManager {
	t.Helper()
	w := watchedManager{log: new(logtest.Buffer), registry: prometheus.NewRegistry()}
	w.Manager = mustOpen(t, Config{Backend: cache, Log: w.log.Logger(slog.LevelWarn), Registerer: w.registry}, server)
	if err := w.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.source, _ = w.Source(server.Name)
	return w
}

func (w watchedManager) isFailing(t *testing.T) bool {
	t.Helper()
	return seriesOf(t, w.registry, w.source.Name())["orthanc_oauth_token_failing"] == 1
}

func TestFill_ReportsTheCancellationOfAProgramsOwnContext(t *testing.T) {
	for name := range serversWithCancelledContext() {
		t.Run(name, func(t *testing.T) {
			withEachBackend(t, func(t *testing.T, _ string, join func() backend.Backend) {
				w := openWatched(t, join(), serversWithCancelledContext()[name])
				_, err := w.source.Token(t.Context())
				failure, isExplained := errors.AsType[*Error](err)
				if !isExplained || errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "context canceled") {
					t.Fatalf("the error is %v, want an *Error with only the text of the cancellation", err)
				}
				if !strings.Contains(failure.Hint, "a context of its own") || failure.RetryAfter <= 0 {
					t.Errorf("the hint is %q and the backoff %v, want advice on the context and a backoff", failure.Hint, failure.RetryAfter)
				}
				if code := w.source.Status().LastError; code != provider.CodeAcquisition || !w.isFailing(t) {
					t.Errorf("LastError is %q and the gauge is failing: %t; want both to report the failure", code, w.isFailing(t))
				}
				if w.log.CountLines("cannot get a token") != 1 || strings.Contains(w.log.String(), "canary") {
					t.Errorf("want one line about the failure, without a secret; the log is:\n%s", w.log)
				}
			})
		})
	}
}

// The backoff, the rate limit and the probes of an unreachable provider all repeat an earlier failure.
func TestFill_KeepsReportingTheCancellationOfAProgramsOwnContext(t *testing.T) {
	for name := range serversWithCancelledContext() {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := openWatched(t, newGossipFleet(t)(), serversWithCancelledContext()[name])
				const calls = 600
				for second := range calls {
					if _, err := w.source.Token(t.Context()); err == nil || errors.Is(err, context.Canceled) || !w.isFailing(t) {
						t.Fatalf("after %d s, the error is %v and the gauge is failing: %t; want a reported failure", second, err, w.isFailing(t))
					}
					time.Sleep(time.Second)
				}
				if fills := w.source.Status().Fills; fills > calls/2 {
					t.Errorf("%d calls caused %d token requests, want a backoff between them", calls, fills)
				}
			})
		})
	}
}

func TestFill_CancelledContextsOfOtherMembersDoNotStopAHealthyOne(t *testing.T) {
	for healthy := range 3 { // With gossip, each member has another place in the order.
		t.Run(fmt.Sprint("member ", healthy), func(t *testing.T) {
			withEachBackend(t, func(t *testing.T, name string, join func() backend.Backend) {
				if name == "memory" {
					return // Its managers are one node.
				}
				var members []watchedManager
				for i := range 3 {
					server := serversWithCancelledContext()["a token source"]
					if i == healthy {
						server.Account = listAccount{"granted"}
					}
					members = append(members, openWatched(t, join(), server))
				}
				for i, member := range members {
					if i != healthy {
						_, _ = member.source.Token(t.Context()) // This fails unless the healthy member requests the token for it.
					}
				}
				if token, err := members[healthy].source.Token(t.Context()); err != nil || token.Reveal() != "granted" {
					t.Errorf("the healthy member got the error %v, want its token", err)
				}
			})
		})
	}
}

// blockedAccount waits until its context ends or it is released. It reports each call on started.
type blockedAccount struct{ started, released chan struct{} }

func (a blockedAccount) Fetch(ctx context.Context) (provider.Response, error) {
	a.started <- struct{}{}
	select {
	case <-ctx.Done():
		return provider.Response{}, ctx.Err()
	case <-a.released:
		return listAccount{"granted"}.Fetch(ctx)
	}
}

func (blockedAccount) Probe(context.Context) error { return nil }

func TestFill_CloseAndACallerThatGivesUpRaiseNoAlarm(t *testing.T) {
	for _, ending := range []string{"Close", "the caller gives up"} {
		t.Run(ending, func(t *testing.T) {
			withEachBackend(t, func(t *testing.T, _ string, join func() backend.Backend) {
				account := blockedAccount{started: make(chan struct{}, 1), released: make(chan struct{})}
				w := openWatched(t, join(), serverWithSecret(1, account))
				ctx, giveUp := context.WithCancel(t.Context())
				defer giveUp()
				result := make(chan error)
				go func() {
					_, err := w.source.Token(ctx)
					result <- err
				}()
				<-account.started
				if ending == "Close" {
					w.Close(t.Context())
				} else {
					giveUp()
				}
				if err := <-result; !backend.IsShutdown(err) {
					t.Errorf("the error is %v, want a cancellation", err)
				}
				if ending != "Close" {
					close(account.released)
					if _, err := w.source.Token(t.Context()); err != nil {
						t.Errorf("the next caller got the error %v, want the token", err)
					}
				}
				if code := w.source.Status().LastError; code != "" || w.isFailing(t) || w.log.String() != "" {
					t.Errorf("want no alarm; LastError is %q, the gauge is failing: %t, and the log is:\n%s", code, w.isFailing(t), w.log)
				}
			})
		})
	}
}

// Only the result of the fill shows this, because Close also cancels the callers that wait for it.
func TestFill_TheCancellationOfItsFlightRemainsAShutdown(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	account := blockedAccount{started: make(chan struct{})}
	w := openWatched(t, backend.NewMemory(nil), serverWithSecret(1, account))
	credential, _ := w.credentialForKey(w.source.Key())
	go func() {
		<-account.started
		cancel()
	}()
	if _, err := credential.fill(ctx); !backend.IsShutdown(err) {
		t.Errorf("the error is %v, want a shutdown, which starts no backoff", err)
	}
}
