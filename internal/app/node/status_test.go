package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/redistest"
)

// transferScenario is a node with one server, whose provider and archive responses the test
// controls.
type transferScenario struct {
	*testEnv
	t              *testing.T
	n              *Node
	archiveHandler atomic.Pointer[http.HandlerFunc] // handles requests with a valid token; if nil, they succeed
}

const storedResponse = `{"00081199": {"vr": "SQ", "Value": [{"00081155": {"vr": "UI", "Value": ["1.2.3"]}}]}}`

func newTransferScenario(t *testing.T, more map[string]any) *transferScenario {
	s := &transferScenario{t: t, testEnv: newTestEnv(t)}
	archive := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handler := s.archiveHandler.Load()
		w.Header().Set("Content-Type", "application/dicom+json")
		switch {
		case handler != nil:
			(*handler)(w, r)
		case r.Method == http.MethodPost:
			fmt.Fprint(w, storedResponse)
		default:
			fmt.Fprint(w, "[]")
		}
	})
	s.archiveURL = startServer(t, idptest.NewGate(idptest.GateConfig{State: s.idp.State, Handler: archive}))
	s.n, _ = startNode(t, s.configSection(secretFile(t, oldSecret), more))
	return s
}

// setArchiveResponse sets the archive's response to uploads. If queries is true, queries get the
// same response; otherwise they succeed.
func (s *transferScenario) setArchiveResponse(status int, contentType, body string, queries bool) {
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost && !queries {
			fmt.Fprint(w, "[]")
			return
		}
		w.Header().Set("Content-Type", contentType)
		if status != http.StatusForbidden { // That would be a used-up quota.
			w.Header().Set("Retry-After", "3600") // too long for the proxy to wait
		}
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	})
	s.archiveHandler.Store(&handler)
}

// sendStudies uploads a study the given number of times.
func (s *transferScenario) sendStudies(times int) {
	for range times {
		body := "--b\r\nContent-Type: application/dicom\r\n\r\nimage\r\n--b--\r\n"
		r := httptest.NewRequestWithContext(s.t.Context(), http.MethodPost, "/pacs/studies", strings.NewReader(body))
		r.Header.Set("Content-Type", `multipart/related; type="application/dicom"; boundary=b`)
		s.n.Data().ServeHTTP(httptest.NewRecorder(), r)
	}
}

// callAdmin calls an admin route and decodes the "data" field of its response.
func (s *transferScenario) callAdmin(method, route string, into any) (status int) {
	w := httptest.NewRecorder()
	s.n.Admin().ServeHTTP(w, httptest.NewRequestWithContext(s.t.Context(), method, "/dicomweb-oauth/"+route, nil))
	envelope := struct{ Data any }{into}
	if err := json.Unmarshal(w.Body.Bytes(), &envelope); err != nil {
		s.t.Fatalf("%s: %v: %s", route, err, w.Body)
	}
	return w.Code
}

// runServerTest calls the server's test route, as the button in the web UI does.
func (s *transferScenario) runServerTest() {
	s.callAdmin(http.MethodPost, "servers/pacs/test", new(any))
}

var abortConnection http.HandlerFunc = func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

const loginPage = "<!DOCTYPE html><html><head><title>Sign in</title></head><body><form><input type=password></form></body></html>"

// TestStates_SixViewsAgree checks that status, servers, doctor, test, failures and metrics agree on
// whether images can be sent. The web UI shows the first two.
func TestStates_SixViewsAgree(t *testing.T) {
	t.Parallel()
	const json, html = "application/dicom+json", "text/html"
	rejectedImage := func(uid string, reason int) string {
		return fmt.Sprintf(`{"00081198": {"vr": "SQ", "Value": [{"00081155": {"vr": "UI", "Value": [%q]}, "00081197": {"vr": "US", "Value": [%d]}}]}}`, uid, reason)
	}
	rejectedInstance := func(reason int) string { return rejectedImage("1.2.3", reason) }
	tooLong := "<html><title>400 Request Header Or Cookie Too Large</title></html>"
	for name, c := range map[string]struct {
		want    diagnosis.SendingState
		arrange func(s *transferScenario)
		cause   string // expected cause of the last failure
	}{
		"nothing has been sent": {diagnosis.SendingUnknown, func(*transferScenario) {}, ""},
		"all is well":           {diagnosis.SendingOK, func(s *transferScenario) { s.sendStudies(1) }, ""},
		"only queries":          {diagnosis.SendingUnknown, func(s *transferScenario) { queryStudies(s.n) }, ""},

		"the archive refuses the token, and there is no other": {diagnosis.SendingStopped, func(s *transferScenario) {
			s.sendStudies(1)
			s.idp.SetSecrets(clientID, newSecret)
			s.idp.RevokeAll()
			s.sendStudies(4)
		}, "does not accept this client"},
		"there never was a token": {diagnosis.SendingStopped, func(s *transferScenario) {
			s.idp.SetSecrets(clientID, newSecret)
			s.sendStudies(2)
		}, "does not accept this client"},
		"the archive takes no token": {diagnosis.SendingStopped, func(s *transferScenario) { s.setArchiveResponse(401, json, "", true); s.sendStudies(3) }, "does not accept the token"},
		"a role is missing":          {diagnosis.SendingStopped, func(s *transferScenario) { s.setArchiveResponse(403, json, "", true); s.sendStudies(3) }, "permission"},
		"it may only read": {diagnosis.SendingStopped, func(s *transferScenario) {
			s.sendStudies(1)
			s.setArchiveResponse(403, json, "", false)
			s.sendStudies(3)
		}, "permission"},
		"a login page": {diagnosis.SendingStopped, func(s *transferScenario) { s.setArchiveResponse(200, html, loginPage, true); s.sendStudies(1) }, "login page"},

		"the storage is full": {diagnosis.SendingStopped, func(s *transferScenario) {
			s.sendStudies(1)
			s.setArchiveResponse(507, json, "", false)
			s.sendStudies(1)
		}, "storage is full"},
		"the storage was full": {diagnosis.SendingOK, func(s *transferScenario) {
			s.setArchiveResponse(507, json, "", false)
			s.sendStudies(1)
			s.archiveHandler.Store(nil)
			s.sendStudies(1)
		}, "storage is full"},
		"out of resources, in DICOM's words": {diagnosis.SendingStopped, func(s *transferScenario) {
			s.sendStudies(1)
			s.setArchiveResponse(409, json, rejectedInstance(0xA700), false)
			s.sendStudies(1)
		}, "out of resources"},
		"Url is wrong": {diagnosis.SendingStopped, func(s *transferScenario) { s.setArchiveResponse(404, html, "", true); s.sendStudies(1) }, "nothing at this URL"},
		"Url is wrong, and nothing has been sent": {diagnosis.SendingStopped, func(s *transferScenario) { s.setArchiveResponse(404, html, "", true); s.runServerTest() }, ""},
		"it breaks every connection": {diagnosis.SendingStopped, func(s *transferScenario) {
			s.sendStudies(1)
			s.archiveHandler.Store(&abortConnection)
			s.sendStudies(3)
		}, "not send a complete response"},
		"it broke every connection": {diagnosis.SendingOK, func(s *transferScenario) {
			s.archiveHandler.Store(&abortConnection)
			s.sendStudies(3)
			s.archiveHandler.Store(nil)
			s.sendStudies(1)
		}, "not send a complete response"},
		"an internal error": {diagnosis.SendingStopped, func(s *transferScenario) {
			s.sendStudies(1)
			s.setArchiveResponse(500, json, "", false)
			s.sendStudies(1)
		}, "internal error"},
		"the token is too long for a proxy": {diagnosis.SendingStopped, func(s *transferScenario) { s.setArchiveResponse(400, html, tooLong, true); s.sendStudies(1) }, "request header"},

		"a test finds the token refused, and no other": {diagnosis.SendingStopped, func(s *transferScenario) {
			s.sendStudies(1)
			s.idp.SetSecrets(clientID, newSecret)
			s.idp.RevokeAll()
			s.runServerTest()
		}, ""},
		"a test finds it closed": {diagnosis.SendingStopped, func(s *transferScenario) {
			s.sendStudies(1)
			s.setArchiveResponse(503, html, "", true)
			s.runServerTest()
		}, ""},
		"a test finds it broken": {diagnosis.SendingStopped, func(s *transferScenario) {
			s.sendStudies(1)
			s.archiveHandler.Store(&abortConnection)
			s.runServerTest()
		}, ""},
		"a test finds the token too long": {diagnosis.SendingStopped, func(s *transferScenario) {
			s.sendStudies(1)
			s.setArchiveResponse(431, html, "", true)
			s.runServerTest()
		}, ""},
		"a test finds that it only stores": {diagnosis.SendingOK, func(s *transferScenario) {
			s.sendStudies(1)
			s.setArchiveResponse(501, html, "", true)
			s.runServerTest()
		}, ""},
		"it may not retrieve": {diagnosis.SendingOK, func(s *transferScenario) {
			s.sendStudies(1)
			s.setArchiveResponse(403, json, "", true)
			get(s.n, "/pacs/studies/1.2.3")
			s.archiveHandler.Store(nil)
		}, "permission"},

		"one study makes no sense": {diagnosis.SendingOK, func(s *transferScenario) {
			s.sendStudies(1)
			s.setArchiveResponse(422, json, "", false)
			s.sendStudies(1)
		}, "invalid"},
		"one study is refused": {diagnosis.SendingOK, func(s *transferScenario) {
			s.sendStudies(1)
			s.setArchiveResponse(409, json, rejectedInstance(0x0122), false)
			s.sendStudies(1)
		}, "SOP class"},
		"one study is refused again and again": {diagnosis.SendingOK, func(s *transferScenario) {
			s.sendStudies(1)
			s.setArchiveResponse(409, json, rejectedInstance(0x0122), false)
			s.sendStudies(3)
		}, "SOP class"},
		"every study is refused": {diagnosis.SendingStopped, func(s *transferScenario) {
			s.sendStudies(1)
			for _, uid := range []string{"1.2.3", "1.2.4", "1.2.5"} {
				s.setArchiveResponse(409, json, rejectedImage(uid, 0x0122), false)
				s.sendStudies(1)
			}
		}, "SOP class"},
		"it has the study already": {diagnosis.SendingOK, func(s *transferScenario) {
			s.sendStudies(1)
			s.setArchiveResponse(409, json, `{"error": "instance already exists"}`, false)
			s.sendStudies(1)
		}, "already exists"},
		"one study is too large": {diagnosis.SendingOK, func(s *transferScenario) {
			s.sendStudies(1)
			s.setArchiveResponse(413, html, "", false)
			s.sendStudies(1)
		}, "larger than"},
		"one study is invalid": {diagnosis.SendingOK, func(s *transferScenario) {
			s.sendStudies(1)
			s.setArchiveResponse(400, json, "", false)
			s.sendStudies(1)
		}, "invalid"},
		"one study in a syntax": {diagnosis.SendingOK, func(s *transferScenario) {
			s.sendStudies(1)
			s.setArchiveResponse(415, json, "", false)
			s.sendStudies(1)
		}, "transfer syntax"},
		"a study is asked for in vain": {diagnosis.SendingOK, func(s *transferScenario) {
			s.sendStudies(1)
			s.setArchiveResponse(404, json, "", true)
			get(s.n, "/pacs/studies/1.2.3/series/4")
			s.archiveHandler.Store(nil)
		}, "nothing at this URL"},
		"the provider is away for a while": {diagnosis.SendingOK, func(s *transferScenario) {
			s.sendStudies(1)
			s.idp.Always(idptest.Response{Kind: idptest.Raw, Status: 500})
			s.sendStudies(1)
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newTransferScenario(t, nil)
			c.arrange(s)
			works := c.want != diagnosis.SendingStopped
			var status diagnosis.Status
			var servers struct{ Servers []diagnosis.ServerStatus }
			var report struct{ Right bool }
			var failures admin.Failures
			s.callAdmin(http.MethodGet, "status", &status)
			s.callAdmin(http.MethodGet, "servers", &servers)
			// Failed queries do not show that uploads fail.
			isSendingRight := func() bool {
				if p := servers.Servers[0].Problem; p != nil && p.QueriesOnly {
					return status.Sending.State != diagnosis.SendingStopped
				}
				return status.Sending.State == c.want
			}
			if !isSendingRight() {
				t.Errorf("status: %+v", status.Sending)
			}
			server, side := servers.Servers[0], ""
			if server.Problem != nil {
				side = server.Problem.Side
			}
			if (side == "") != works || server.Archive.Fails() != (side == problem.SideArchive) || side == problem.SideToken && (server.TokenValid || server.Archive.State == "ok") {
				t.Errorf("servers: %+v, %+v", server.Problem, server)
			}
			if (status.Status == diagnosis.Healthy) != works {
				t.Errorf("status: %s: %s", status.Status, status.Reasons)
			}
			s.callAdmin(http.MethodGet, "failures", &failures)
			if len(failures.Failures) > 0 != (c.cause != "") || c.cause != "" && !strings.Contains(failures.Failures[0].Cause, c.cause) {
				t.Errorf("failures: %+v", failures.Failures)
			}
			for metric, is := range map[string]bool{
				`healthy`: works, `archive_ok{server="pacs"}`: side != problem.SideArchive, `token_valid{server="pacs"}`: server.TokenValid,
			} {
				waitForMetric(t, s.n, "orthanc_oauth_"+metric, boolToFloat(is), boolToFloat(is))
			}
			if s.callAdmin(http.MethodGet, "doctor", &report); report.Right != works {
				t.Errorf("doctor: %v", report.Right)
			}
			var tested diagnosis.TestResult
			if code := s.callAdmin(http.MethodPost, "servers/pacs/test", &tested); (code == http.StatusOK) != works {
				t.Errorf("test: %d, %+v", code, tested)
			}
			if s.callAdmin(http.MethodGet, "status", &status); !isSendingRight() || !works && !strings.Contains(status.Sending.Text, c.cause) {
				t.Errorf("status after the test: %+v", status.Sending)
			}
			if code := s.callAdmin(http.MethodGet, "live", new(any)); code != http.StatusOK {
				t.Errorf("live: %d", code)
			}
		})
	}
}

// An instance that cannot share requests its own token, and the doctor reports why sharing fails.
func TestStates_UploadsWorkEvenIfTokensCannotBeShared(t *testing.T) {
	t.Parallel()
	withPeer := func(key string) func(*testing.T) map[string]any {
		return func(t *testing.T) map[string]any {
			port := redistest.FreePort(t)
			startNode(t, newDoctorEnv(t, envFault{}).gossipSection(port, key))
			return gossipSettings("here", "127.0.0.1:"+port)
		}
	}
	for name, c := range map[string]struct {
		shares        func(*testing.T) map[string]any
		failedFinding string // name of the doctor's failed finding
	}{
		"the peer is off":                    {func(t *testing.T) map[string]any { return gossipSettings("here", closedAddr(t)) }, "peer"},
		"the peer has another gossip secret": {withPeer(otherGossipKey), "peer"},
		"Redis is down":                      {func(t *testing.T) map[string]any { return redisSettings(redistest.Prepare(t), nil) }, "redis"},
		"Redis wants a password":             {func(t *testing.T) map[string]any { return redisSettings(redistest.Start(t, "requirepass other"), nil) }, "redis"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newTransferScenario(t, c.shares(t))
			s.sendStudies(1)
			var status diagnosis.Status
			var servers struct{ Servers []diagnosis.ServerStatus }
			var failures admin.Failures
			if code := s.callAdmin(http.MethodGet, "status", &status); code != http.StatusOK || status.Sending.State != diagnosis.SendingOK {
				t.Errorf("status: %d, %+v", code, status.Sending)
			}
			if s.callAdmin(http.MethodGet, "servers", &servers); servers.Servers[0].Problem != nil {
				t.Errorf("servers: %+v", servers.Servers[0].Problem)
			}
			if s.callAdmin(http.MethodGet, "failures", &failures); len(failures.Failures) > 0 {
				t.Errorf("failures: %+v", failures.Failures)
			}
			if code := s.callAdmin(http.MethodPost, "servers/pacs/test", new(any)); code != http.StatusOK {
				t.Errorf("test: %d", code)
			}
			waitForMetric(t, s.n, `orthanc_oauth_archive_ok{server="pacs"}`, 1, 1)
			waitForMetric(t, s.n, `orthanc_oauth_token_valid{server="pacs"}`, 1, 1)
			waitForFailedFinding(t, s.n, c.failedFinding)
		})
	}
}

func TestStates_AFailedSendIsNoSuccess(t *testing.T) {
	t.Parallel()
	for _, status := range []int{http.StatusAccepted, http.StatusNotFound, http.StatusConflict} {
		s := newTransferScenario(t, nil)
		s.setArchiveResponse(status, "application/dicom+json", "", false)
		s.sendStudies(1)
		s.runServerTest()
		waitForMetric(t, s.n, `orthanc_oauth_last_success_timestamp_seconds{server="pacs"}`, 0, 0)
	}
}
