package tokens

import (
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/oauth2"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/testkit/logtest"
	"orthanc-oauth/tokens/provider"
)

func TestAccount_IsSharedSafelyOrReported(t *testing.T) {
	key, root := []byte("key"), func() []byte { return make([]byte, keySize) }
	for name, tt := range map[string]struct {
		server           Server
		warnings, errors int
	}{
		"no key":               {Server{Client: provider.Config{ClientID: "a"}}, 1, 0},
		"neither":              {Server{}, 1, 0},
		"a key and no client":  {Server{EncryptionKey: key}, 0, 2},
		"a root and no client": {Server{Root: root}, 0, 2},
		"only an endpoint":     {Server{EncryptionKey: key, Client: provider.Config{TokenEndpoint: "https://idp", Scope: "dicom"}}, 0, 2},
		"a key and a client":   {Server{EncryptionKey: key, Client: provider.Config{ClientID: "a"}}, 0, 0},
		"a client secret":      {Server{Client: provider.Config{ClientSecret: provider.NewSecret("s")}}, 0, 0},
		"a machine's identity": {Server{Root: root, Client: provider.Config{TokenEndpoint: "aws"}}, 0, 0},
	} {
		for _, isShared := range []bool{true, false} {
			var cache backend.Backend = backend.NewMemory(nil)
			if isShared {
				cache = &spyBackend{Backend: cache} // Only the memory backend itself is known to be local.
			} else {
				tt.warnings, tt.errors = 0, 0
			}
			log, failures := new(logtest.Buffer), 0
			m := mustOpen(t, Config{Backend: cache, Log: log.Logger(slog.LevelWarn)})
			for _, tt.server.Name = range []string{"first", "second"} {
				tt.server.Account = listAccount{"token"}
				if _, err := m.NewSource(tt.server); err != nil && strings.Contains(err.Error(), "Client.ClientID") {
					failures++
				}
			}
			if warnings := log.CountLines("EncryptionKey"); warnings != tt.warnings || failures != tt.errors {
				t.Errorf("%s, shared %v: %d warnings and %d errors, want %d and %d", name, isShared, warnings, failures, tt.warnings, tt.errors)
			}
		}
	}
}

func TestAllowInsecure_WarnsAndKeepsTheKey(t *testing.T) {
	log := new(logtest.Buffer)
	server := func(name, endpoint string, allow bool) Server {
		return Server{Name: name, Client: provider.Config{TokenEndpoint: endpoint, ClientID: "c", ClientSecret: provider.NewSecret("s"), AllowInsecure: allow}}
	}
	m := mustOpen(t, Config{Backend: backend.NewMemory(nil), Log: log.Logger(slog.LevelWarn)},
		server("a", "https://idp/token", false), server("b", "https://idp/token", true), server("plain", "http://idp/token", true))
	if err := m.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	if sources := m.Sources(); sources[0].Key() != sources[1].Key() {
		t.Error("AllowInsecure has changed the cache key")
	}
	if log.CountLines("unencrypted") != 1 || log.CountLines("plain") != 1 {
		t.Errorf("the log is %s", log)
	}
}

// hourlyTokens issues tokens that name their expiry.
type hourlyTokens struct{ issued *atomic.Int32 }

func (h hourlyTokens) Token() (*oauth2.Token, error) {
	h.issued.Add(1)
	expiry := time.Now().Add(time.Hour)
	return &oauth2.Token{AccessToken: fmt.Sprint(expiry.Unix()), Expiry: expiry}, nil
}

// A ReuseTokenSource repeats its token until 10 s before the expiry, however often it is asked for a new one.
func TestFromTokenSource_RepeatedTokenNeverFailsOrExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var issued atomic.Int32
		server := serverWithSecret(1, provider.FromTokenSource(oauth2.ReuseTokenSource(nil, hourlyTokens{&issued})))
		source, _ := mustOpen(t, Config{Backend: backend.NewMemory(nil)}, server).Source(server.Name)
		for end := time.Now().Add(5*time.Hour + 30*time.Minute); time.Now().Before(end); time.Sleep(700 * time.Millisecond) {
			began := time.Now()
			token, err := source.Token(t.Context())
			if err != nil || time.Since(began) > 0 || token.Reveal() <= fmt.Sprint(time.Now().Unix()) {
				t.Fatalf("at %d, got %s and %v after %v", began.Unix(), token.Reveal(), err, time.Since(began))
			}
		}
		if calls := source.Status().Fills; issued.Load() != 6 || calls > 40 {
			t.Errorf("%d tokens were issued in %d calls", issued.Load(), calls)
		}
	})
}
