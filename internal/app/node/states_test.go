package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/redistest"
)

// scene is one server with a provider and an archive that can be told what to answer.
type scene struct {
	*world
	t      *testing.T
	n      *Node
	answer atomic.Pointer[http.HandlerFunc] // of the archive, to valid tokens; nil: it stores
}

const stored = `{"00081199": {"vr": "SQ", "Value": [{"00081155": {"vr": "UI", "Value": ["1.2.3"]}}]}}`

func newScene(t *testing.T, more map[string]any) *scene {
	s := &scene{t: t, world: newWorld(t)}
	archive := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := s.answer.Load()
		w.Header().Set("Content-Type", "application/dicom+json")
		switch {
		case answer != nil:
			(*answer)(w, r)
		case r.Method == http.MethodPost:
			fmt.Fprint(w, stored)
		default:
			fmt.Fprint(w, "[]")
		}
	})
	s.pac = listen(t, idptest.NewGate(idptest.GateConfig{State: s.idp.State, Handler: archive}))
	s.n, _ = started(t, s.section(secretFile(t, oldSecret), more))
	return s
}

// says has the archive answer uploads so, and queries rightly unless queries is set.
func (s *scene) says(status int, kind, body string, queries bool) {
	answer := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost && !queries {
			fmt.Fprint(w, "[]")
			return
		}
		w.Header().Set("Content-Type", kind)
		w.Header().Set("Retry-After", "3600") // for which nobody waits
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	})
	s.answer.Store(&answer)
}

// send sends a study so often.
func (s *scene) send(times int) {
	for range times {
		body := "--b\r\nContent-Type: application/dicom\r\n\r\nimage\r\n--b--\r\n"
		r := httptest.NewRequestWithContext(s.t.Context(), http.MethodPost, "/pacs/studies", strings.NewReader(body))
		r.Header.Set("Content-Type", `multipart/related; type="application/dicom"; boundary=b`)
		s.n.Data().ServeHTTP(httptest.NewRecorder(), r)
	}
}

// ask returns the data of an admin route.
func (s *scene) ask(method, route string, into any) (status int) {
	w := httptest.NewRecorder()
	s.n.Admin().ServeHTTP(w, httptest.NewRequestWithContext(s.t.Context(), method, "/dicomweb-oauth/"+route, nil))
	envelope := struct{ Data any }{into}
	if err := json.Unmarshal(w.Body.Bytes(), &envelope); err != nil {
		s.t.Fatalf("%s: %v: %s", route, err, w.Body)
	}
	return w.Code
}

// test presses the button.
func (s *scene) test() { s.ask(http.MethodPost, "servers/pacs/test", new(any)) }

var breaks http.HandlerFunc = func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

const loginPage = "<!DOCTYPE html><html><head><title>Sign in</title></head><body><form><input type=password></form></body></html>"

// TestStates_SixViewsAgree on whether images go out: status, servers, doctor, test, failures and
// metrics. The page shows the first two.
func TestStates_SixViewsAgree(t *testing.T) {
	t.Parallel()
	const json, html = "application/dicom+json", "text/html"
	refused := func(reason int) string {
		return fmt.Sprintf(`{"00081198": {"vr": "SQ", "Value": [{"00081155": {"vr": "UI", "Value": ["1.2.3"]}, "00081197": {"vr": "US", "Value": [%d]}}]}}`, reason)
	}
	tooLong := "<html><title>400 Request Header Or Cookie Too Large</title></html>"
	for name, c := range map[string]struct {
		goes  admin.Sends
		comes func(s *scene)
		cause string // of the last failure
	}{
		"nothing has been sent": {admin.SendsUnknown, func(*scene) {}, ""},
		"all is well":           {admin.SendsAll, func(s *scene) { s.send(1) }, ""},
		"only queries":          {admin.SendsUnknown, func(s *scene) { query(s.n) }, ""},

		"the archive refuses the token, and there is no other": {admin.SendsNothing, func(s *scene) {
			s.send(1)
			s.idp.SetSecrets(clientID, newSecret)
			s.idp.RevokeAll()
			s.send(4)
		}, "does not accept this client"},
		"there never was a token": {admin.SendsNothing, func(s *scene) {
			s.idp.SetSecrets(clientID, newSecret)
			s.send(2)
		}, "does not accept this client"},
		"the archive takes no token": {admin.SendsNothing, func(s *scene) { s.says(401, json, "", true); s.send(3) }, "does not accept the token"},
		"a role is missing":          {admin.SendsNothing, func(s *scene) { s.says(403, json, "", true); s.send(3) }, "permission"},
		"it may only read":           {admin.SendsNothing, func(s *scene) { s.send(1); s.says(403, json, "", false); s.send(3) }, "permission"},
		"a login page":               {admin.SendsNothing, func(s *scene) { s.says(200, html, loginPage, true); s.send(1) }, "login page"},

		"the storage is full":                     {admin.SendsNothing, func(s *scene) { s.send(1); s.says(507, json, "", false); s.send(1) }, "storage is full"},
		"the storage was full":                    {admin.SendsAll, func(s *scene) { s.says(507, json, "", false); s.send(1); s.answer.Store(nil); s.send(1) }, "storage is full"},
		"out of resources, in DICOM's words":      {admin.SendsNothing, func(s *scene) { s.send(1); s.says(409, json, refused(0xA700), false); s.send(1) }, "out of resources"},
		"Url is wrong":                            {admin.SendsNothing, func(s *scene) { s.says(404, html, "", true); s.send(1) }, "nothing at this address"},
		"Url is wrong, and nothing has been sent": {admin.SendsNothing, func(s *scene) { s.says(404, html, "", true); s.test() }, ""},
		"it breaks every connection":              {admin.SendsNothing, func(s *scene) { s.send(1); s.answer.Store(&breaks); s.send(3) }, "not answer completely"},
		"it broke every connection":               {admin.SendsAll, func(s *scene) { s.answer.Store(&breaks); s.send(3); s.answer.Store(nil); s.send(1) }, "not answer completely"},
		"an internal error":                       {admin.SendsNothing, func(s *scene) { s.send(1); s.says(500, json, "", false); s.send(1) }, "internal error"},
		"the token is too long for a proxy":       {admin.SendsNothing, func(s *scene) { s.says(400, html, tooLong, true); s.send(1) }, "request header"},

		"a test finds the token refused, and no other": {admin.SendsNothing, func(s *scene) {
			s.send(1)
			s.idp.SetSecrets(clientID, newSecret)
			s.idp.RevokeAll()
			s.test()
		}, ""},
		"a test finds it closed":           {admin.SendsNothing, func(s *scene) { s.send(1); s.says(503, html, "", true); s.test() }, ""},
		"a test finds it broken":           {admin.SendsNothing, func(s *scene) { s.send(1); s.answer.Store(&breaks); s.test() }, ""},
		"a test finds the token too long":  {admin.SendsNothing, func(s *scene) { s.send(1); s.says(431, html, "", true); s.test() }, ""},
		"a test finds that it only stores": {admin.SendsAll, func(s *scene) { s.send(1); s.says(501, html, "", true); s.test() }, ""},
		"it may not retrieve": {admin.SendsAll, func(s *scene) {
			s.send(1)
			s.says(403, json, "", true)
			get(s.n, "/pacs/studies/1.2.3")
			s.answer.Store(nil)
		}, "permission"},

		"one study makes no sense": {admin.SendsAll, func(s *scene) { s.send(1); s.says(422, json, "", false); s.send(1) }, "invalid"},
		"one study is refused":     {admin.SendsAll, func(s *scene) { s.send(1); s.says(409, json, refused(0x0122), false); s.send(1) }, "SOP class"},
		"every study is refused":   {admin.SendsNothing, func(s *scene) { s.send(1); s.says(409, json, refused(0x0122), false); s.send(3) }, "SOP class"},
		"it has the study already": {admin.SendsAll, func(s *scene) { s.send(1); s.says(409, json, `{"error": "instance already exists"}`, false); s.send(1) }, "already exists"},
		"one study is too large":   {admin.SendsAll, func(s *scene) { s.send(1); s.says(413, html, "", false); s.send(1) }, "larger than"},
		"one study is invalid":     {admin.SendsAll, func(s *scene) { s.send(1); s.says(400, json, "", false); s.send(1) }, "invalid"},
		"one study in a syntax":    {admin.SendsAll, func(s *scene) { s.send(1); s.says(415, json, "", false); s.send(1) }, "transfer syntax"},
		"a study is asked for in vain": {admin.SendsAll, func(s *scene) {
			s.send(1)
			s.says(404, json, "", true)
			get(s.n, "/pacs/studies/1.2.3/series/4")
			s.answer.Store(nil)
		}, "nothing at this address"},
		"the provider is away for a while": {admin.SendsAll, func(s *scene) { s.send(1); s.idp.Always(idptest.Answer{Kind: idptest.Raw, Status: 500}); s.send(1) }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, nil)
			c.comes(s)
			works := c.goes != admin.SendsNothing
			var status admin.Status
			var servers struct{ Servers []admin.ServerStatus }
			var report struct{ Right bool }
			var failures admin.Failures
			s.ask(http.MethodGet, "status", &status)
			s.ask(http.MethodGet, "servers", &servers)
			if status.Sending.State != c.goes {
				t.Errorf("status: %+v", status.Sending)
			}
			server, half := servers.Servers[0], ""
			if server.Trouble != nil {
				half = server.Trouble.Half
			}
			if (half == "") != works || server.Archive.Fails() != (half == problem.Archive) || half == problem.Token && (server.TokenValid || server.Archive.State == "ok") {
				t.Errorf("servers: %+v, %+v", server.Trouble, server)
			}
			if (status.Status == admin.Healthy) != works {
				t.Errorf("status: %s: %s", status.Status, status.Reasons)
			}
			s.ask(http.MethodGet, "failures", &failures)
			if len(failures.Failures) > 0 != (c.cause != "") || c.cause != "" && !strings.Contains(failures.Failures[0].Cause, c.cause) {
				t.Errorf("failures: %+v", failures.Failures)
			}
			for metric, is := range map[string]bool{
				`healthy`: works, `archive_ok{server="pacs"}`: half != problem.Archive, `token_valid{server="pacs"}`: server.TokenValid,
			} {
				shows(t, s.n, "orthanc_oauth_"+metric, oneIf(is), oneIf(is))
			}
			if s.ask(http.MethodGet, "doctor", &report); report.Right != works {
				t.Errorf("doctor: %v", report.Right)
			}
			var tested admin.TestResult
			if code := s.ask(http.MethodPost, "servers/pacs/test", &tested); (code == http.StatusOK) != works {
				t.Errorf("test: %d, %+v", code, tested)
			}
			if s.ask(http.MethodGet, "status", &status); status.Sending.State != c.goes || !works && !strings.Contains(status.Sending.Text, c.cause) {
				t.Errorf("status after the test: %+v", status.Sending)
			}
			if code := s.ask(http.MethodGet, "live", new(any)); code != http.StatusOK {
				t.Errorf("live: %d", code)
			}
		})
	}
}

// An instance that cannot share asks for its own token. The doctor says what is wrong with that.
func TestStates_ImagesGoOutWhateverTheFleetDoes(t *testing.T) {
	t.Parallel()
	beside := func(key string) func(*testing.T) map[string]any {
		return func(t *testing.T) map[string]any {
			port := redistest.FreePort(t)
			started(t, newOutside(t, fault{}).shares(port, key))
			return gossipOn("here", "127.0.0.1:"+port)
		}
	}
	for name, c := range map[string]struct {
		shares func(*testing.T) map[string]any
		wrong  string // the doctor's finding
	}{
		"the peer is off":                    {func(t *testing.T) map[string]any { return gossipOn("here", closed(t)) }, "peer"},
		"the peer has another gossip secret": {beside(otherKey), "peer"},
		"Redis is down":                      {func(t *testing.T) map[string]any { return redisAt(redistest.Prepare(t), nil) }, "redis"},
		"Redis wants a password":             {func(t *testing.T) map[string]any { return redisAt(redistest.Start(t, "requirepass other"), nil) }, "redis"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, c.shares(t))
			s.send(1)
			var status admin.Status
			var servers struct{ Servers []admin.ServerStatus }
			var failures admin.Failures
			if code := s.ask(http.MethodGet, "status", &status); code != http.StatusOK || status.Sending.State != admin.SendsAll {
				t.Errorf("status: %d, %+v", code, status.Sending)
			}
			if s.ask(http.MethodGet, "servers", &servers); servers.Servers[0].Trouble != nil {
				t.Errorf("servers: %+v", servers.Servers[0].Trouble)
			}
			if s.ask(http.MethodGet, "failures", &failures); len(failures.Failures) > 0 {
				t.Errorf("failures: %+v", failures.Failures)
			}
			if code := s.ask(http.MethodPost, "servers/pacs/test", new(any)); code != http.StatusOK {
				t.Errorf("test: %d", code)
			}
			shows(t, s.n, `orthanc_oauth_archive_ok{server="pacs"}`, 1, 1)
			shows(t, s.n, `orthanc_oauth_token_valid{server="pacs"}`, 1, 1)
			found(t, s.n, c.wrong)
		})
	}
}

func TestStates_AFailedSendIsNoSuccess(t *testing.T) {
	t.Parallel()
	for _, status := range []int{http.StatusAccepted, http.StatusNotFound, http.StatusConflict} {
		s := newScene(t, nil)
		s.says(status, "application/dicom+json", "", false)
		s.send(1)
		s.test()
		shows(t, s.n, `orthanc_oauth_last_success_timestamp_seconds{server="pacs"}`, 0, 0)
	}
}
