package node

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"

	"orthanc-oauth/internal/app/config"
)

// goUserAgent is the default of net/http. The doctor's connection checks and the requests for a tunnel
// have it.
const goUserAgent = "Go-http-client/1.1"

// userAgentLog records the User-Agent of each request to a server.
type userAgentLog struct {
	mu     sync.Mutex
	agents []string
}

func (l *userAgentLog) startServer(t *testing.T, next http.Handler) string {
	t.Helper()
	return startServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		l.mu.Lock()
		l.agents = append(l.agents, r.UserAgent())
		l.mu.Unlock()
		next.ServeHTTP(w, r)
	}))
}

// want checks that there were requests with exactly these User-Agents, which must be sorted.
func (l *userAgentLog) want(t *testing.T, agents ...string) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if got := slices.Compact(slices.Sorted(slices.Values(l.agents))); !slices.Equal(got, agents) {
		t.Errorf("got %q, want %q", got, agents)
	}
}

func TestUserAgent_IsSentUnlessTheCallerOrTheConfigurationSetsOne(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		caller     []string
		configured map[string]any
		want       string
	}{
		"none":         {want: "orthanc-oauth"},
		"an empty one": {caller: []string{""}, want: "orthanc-oauth"},
		"the caller's": {caller: []string{"viewer"}, want: "viewer"},
		"HttpHeaders":  {configured: map[string]any{"user-agent": "gateway"}, want: "gateway"},
		"both set one": {caller: []string{"viewer"}, configured: map[string]any{"User-Agent": "gateway"}, want: "gateway"},
	} {
		t.Run(name, func(t *testing.T) {
			env := newDoctorEnv(t, envFault{})
			var archive userAgentLog
			server := map[string]any{"Url": archive.startServer(t, env.gate)}
			if c.configured != nil {
				server["HttpHeaders"] = c.configured
			}
			n, _ := startNode(t, env.sectionWith(server))
			req := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/pacs/studies", nil)
			if c.caller != nil {
				req.Header["User-Agent"] = c.caller
			}
			n.Data().ServeHTTP(httptest.NewRecorder(), req)
			archive.want(t, c.want)
		})
	}
}

func TestUserAgent_IsSentWithTokenRequestsAndTheDoctorsChecks(t *testing.T) {
	t.Parallel()
	env := newDoctorEnv(t, envFault{})
	var requests userAgentLog
	n, _ := startNode(t, env.sectionWith(map[string]any{"Url": requests.startServer(t, env.gate), "TokenEndpoint": requests.startServer(t, env.idp) + "/token"}))
	n.doctor.RunChecks(t.Context())
	requests.want(t, goUserAgent, "orthanc-oauth")
}

func TestUserAgent_IsSentToTheHTTPProxy(t *testing.T) {
	t.Parallel()
	env := newDoctorEnv(t, envFault{})
	var tunnels userAgentLog
	raw, _ := json.Marshal(map[string]any{
		"HttpProxy": tunnels.startServer(t, http.NotFoundHandler()),
		"DicomWeb":  map[string]any{"OAuth": env.sectionWith(map[string]any{"Url": "https://pacs.invalid/"})},
	})
	conf, err := config.Parse(raw, config.Options{})
	if err != nil {
		t.Fatal(err)
	}
	n, err := newNode(t, conf, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	n.doctor.RunChecks(t.Context()) // The connection check and the query open a tunnel in different ways.
	tunnels.want(t, goUserAgent)
}
