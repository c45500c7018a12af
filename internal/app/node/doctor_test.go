package node

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/redistest"
	"orthanc-oauth/internal/testkit/testenv"
	"orthanc-oauth/internal/util/oscmd"
)

// doctorEnv is a provider and an archive that a test case can break.
type doctorEnv struct {
	*testEnv
	gate   *idptest.Gate
	secret string // path of the client secret file
	ca     string // path of the CA file; not trusted unless configured
}

// envFault describes how a doctorEnv differs from a working one.
type envFault struct {
	skew              time.Duration // offset of the provider's clock
	provider, archive func(ca *idptest.CA) (*tls.Config, error)
}

func newDoctorEnv(t *testing.T, f envFault) *doctorEnv {
	t.Helper()
	ca, err := idptest.NewCA()
	if err != nil {
		t.Fatal(err)
	}
	env := &doctorEnv{testEnv: new(testEnv), secret: secretFile(t, oldSecret), ca: filepath.Join(t.TempDir(), "ca.pem")}
	writeFile(t, env.ca, string(ca.PEM()))
	env.idp = idptest.New(idptest.Options{Clients: []idptest.Client{{ID: clientID, Secrets: []string{oldSecret}}}, JWT: true, Skew: f.skew})
	env.gate = idptest.NewGate(idptest.GateConfig{State: env.idp.State, Handler: idptest.NewTarget(idptest.TargetConfig{})})
	serve := func(h http.Handler, certificate func(*idptest.CA) (*tls.Config, error)) string {
		var opts idptest.ServerOptions
		if certificate != nil {
			if opts.TLS, err = certificate(ca); err != nil {
				t.Fatal(err)
			}
		}
		s, err := idptest.Listen(h, opts)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Close)
		return s.URL
	}
	env.tokenURL, env.archiveURL = serve(env.idp, f.provider)+"/token", serve(env.gate, f.archive)
	return env
}

// sectionWith returns a configuration section in which the given server settings are overridden.
func (env *doctorEnv) sectionWith(server map[string]any) map[string]any {
	section := env.configSection(env.secret, nil)
	maps.Copy(section["Servers"].(map[string]any)["pacs"].(map[string]any), server)
	return section
}

// sectionWithRefusal makes the provider refuse all token requests with the given error, and returns
// the default section.
func (env *doctorEnv) sectionWithRefusal(status int, code, description string) map[string]any {
	body, _ := json.Marshal(map[string]string{"error": code, "error_description": description})
	env.idp.Always(idptest.Response{Kind: idptest.Raw, Status: status, Body: string(body), Header: map[string]string{"Content-Type": "application/json"}})
	return env.sectionWith(nil)
}

// unresolvableHost fails to resolve without a DNS query, because a label may have at most 63
// characters.
var unresolvableHost = strings.Repeat("x", 64) + ".example.com"

// closedAddr returns a loopback address on which nothing listens.
func closedAddr(t *testing.T) string { return "127.0.0.1:" + redistest.FreePort(t) }

// startHangingUpServer returns the address of a server that closes every connection without a
// response, as one does whose time for a TLS handshake has run out.
func startHangingUpServer(t *testing.T) string {
	t.Helper()
	server := redistest.StartProxy(t, closedAddr(t))
	server.Cut()
	return server.Addr
}

// gossipSection returns a section that gossips on port. An empty key selects the default gossip
// secret.
func (env *doctorEnv) gossipSection(port, key string, peers ...string) map[string]any {
	section := env.configSection(env.secret, gossipSettings("here", peers...))
	g := section["Gossip"].(map[string]any)
	g["BindPort"], _ = strconv.Atoi(port)
	if key != "" {
		g["SecretKey"] = key
	}
	return section
}

const otherGossipKey = "ZmVkY2JhOTg3NjU0MzIxMGZlZGNiYTk4NzY1NDMyMTA="

// brokenSetUps are real misconfigurations. In each, the named finding must fail and say how to fix
// the problem.
var brokenSetUps = []struct {
	name    string
	fault   envFault
	section func(t *testing.T, env *doctorEnv) map[string]any
	finding string
	wantFix string // substring of the finding's Fix; SECRET-FILE stands for the path of the client secret
}{
	{"the client secret is wrong", envFault{}, func(t *testing.T, env *doctorEnv) map[string]any {
		writeFile(t, env.secret, newSecret)
		return env.sectionWith(nil)
	}, "token", "check ClientId, the client secret"},
	{"the client secret has expired (Entra ID)", envFault{}, func(_ *testing.T, env *doctorEnv) map[string]any {
		return env.sectionWithRefusal(http.StatusUnauthorized, "invalid_client", "AADSTS7000222: The provided client secret keys for app 'radiology' are expired.")
	}, "token", "its Value in SECRET-FILE"},
	{"the tenant in `TokenEndpoint` is wrong (Entra ID)", envFault{}, func(_ *testing.T, env *doctorEnv) map[string]any {
		return env.sectionWithRefusal(http.StatusBadRequest, "invalid_request", "AADSTS90002: Tenant 'hospital.example.com' not found.")
	}, "token", "check TenantId"},
	{"`TokenEndpoint` is a login page", envFault{}, func(_ *testing.T, env *doctorEnv) map[string]any {
		env.idp.Always(idptest.Response{Kind: idptest.HTML})
		return env.sectionWith(nil)
	}, "token", "check TokenEndpoint"},
	{"the client has no role at the archive", envFault{}, func(_ *testing.T, env *doctorEnv) map[string]any {
		env.gate.Script(idptest.GateScript{Forbid: true})
		return env.sectionWith(nil)
	}, "archive", "assign the role"},
	{"a guard sends to a login page", envFault{}, func(_ *testing.T, env *doctorEnv) map[string]any {
		env.gate.Script(idptest.GateScript{RejectStatus: http.StatusFound})
		return env.sectionWith(nil)
	}, "archive", "bearer tokens"},
	{"`Url` is not the root of DICOMweb", envFault{}, func(_ *testing.T, env *doctorEnv) map[string]any {
		return env.sectionWith(map[string]any{"Url": strings.TrimSuffix(env.tokenURL, "token") + "elsewhere"})
	}, "archive", "before /studies"},
	{"the provider's CA is a private one", envFault{provider: func(ca *idptest.CA) (*tls.Config, error) { return ca.Server() }}, func(_ *testing.T, env *doctorEnv) map[string]any {
		return env.sectionWith(nil)
	}, "provider certificate", "set TokenVerifySSL"},
	{"the archive's certificate has expired", envFault{archive: func(ca *idptest.CA) (*tls.Config, error) { return ca.ExpiredServer() }}, func(_ *testing.T, env *doctorEnv) map[string]any {
		return env.sectionWith(map[string]any{"VerifySSL": env.ca})
	}, "archive certificate", "renew its certificate"},
	{"the archive's certificate is about to expire", envFault{archive: func(ca *idptest.CA) (*tls.Config, error) { return ca.ServerUntil(time.Now().Add(150 * time.Minute)) }}, func(_ *testing.T, env *doctorEnv) map[string]any {
		return env.sectionWith(map[string]any{"VerifySSL": env.ca})
	}, "archive certificate", "before it expires"},
	{"the archive is down", envFault{}, func(t *testing.T, env *doctorEnv) map[string]any {
		return env.sectionWith(map[string]any{"Url": "http://" + closedAddr(t)})
	}, "archive connection", "or correct Url"},
	{"DNS does not know the archive", envFault{}, func(_ *testing.T, env *doctorEnv) map[string]any {
		return env.sectionWith(map[string]any{"Url": "https://" + unresolvableHost + "/dicom-web"})
	}, "archive connection", oscmd.LookUpHost("")},
	{"the clock is wrong", envFault{skew: 10 * time.Minute}, func(_ *testing.T, env *doctorEnv) map[string]any {
		return env.sectionWith(nil)
	}, "provider clock", oscmd.CheckClock()},
	{"others can read a secret", envFault{}, func(t *testing.T, env *doctorEnv) map[string]any {
		testenv.SkipOnWindows(t, "Windows has ACLs instead of file modes")
		if err := os.Chmod(env.secret, 0o644); err != nil { //nolint:gosec // the doctor must find this mode
			t.Fatal(err)
		}
		return env.sectionWith(nil)
	}, "secret file", chmodAdvice()},
	{"`Peers` names this instance only", envFault{}, func(t *testing.T, env *doctorEnv) map[string]any {
		port := redistest.FreePort(t)
		return env.gossipSection(port, "", "127.0.0.1:"+port)
	}, "peers", "add the addresses of the other instances"},
	{"a peer is off", envFault{}, func(t *testing.T, env *doctorEnv) map[string]any {
		return env.gossipSection(redistest.FreePort(t), "", closedAddr(t))
	}, "peer", "start the instance at this address"},
	{"large packets to a peer are lost", envFault{}, func(t *testing.T, env *doctorEnv) map[string]any {
		peerPort := redistest.FreePort(t)
		startNode(t, env.gossipSection(peerPort, ""))
		path := redistest.StartProxy(t, "127.0.0.1:"+peerPort)
		path.DropResponses(true)
		return env.gossipSection(redistest.FreePort(t), "", path.Addr)
	}, "peer", "check the MTU"},
	{"a peer gives up on the TLS handshake first", envFault{}, func(t *testing.T, env *doctorEnv) map[string]any {
		return env.gossipSection(redistest.FreePort(t), "", startHangingUpServer(t))
	}, "peer", "check the MTU"},
	{"the archive gives up on the TLS handshake", envFault{}, func(t *testing.T, env *doctorEnv) map[string]any {
		return env.sectionWith(map[string]any{"Url": "https://" + startHangingUpServer(t)})
	}, "archive connection", "check the MTU"},
	{"a peer's port belongs to a web server", envFault{}, func(t *testing.T, env *doctorEnv) map[string]any {
		return env.gossipSection(redistest.FreePort(t), "", strings.TrimPrefix(env.archiveURL, "http://"))
	}, "peer", "another program listens"},
	{"a peer has a different gossip secret", envFault{}, func(t *testing.T, env *doctorEnv) map[string]any {
		peerPort := redistest.FreePort(t)
		startNode(t, env.gossipSection(peerPort, otherGossipKey))
		return env.gossipSection(redistest.FreePort(t), "", "127.0.0.1:"+peerPort)
	}, "peer", "the same SecretKeyFile"},
	{"the gossip port is taken", envFault{}, func(t *testing.T, env *doctorEnv) map[string]any {
		peerPort := redistest.FreePort(t)
		startNode(t, env.gossipSection(peerPort, otherGossipKey))
		return env.gossipSection(peerPort, "")
	}, "members", "stop the program that uses the port"},
	{"a member has another client secret", envFault{}, func(t *testing.T, env *doctorEnv) map[string]any {
		return env.joinDifferentMember(t, "ClientSecretFile", secretFile(t, newSecret))
	}, "configuration", "the same TokenEndpoint, ClientId, client secret"},
	{"a member has another Scope", envFault{}, func(t *testing.T, env *doctorEnv) map[string]any {
		return env.joinDifferentMember(t, "Scope", "another")
	}, "configuration", "the same TokenEndpoint, ClientId, client secret"},
	{"Redis is down", envFault{}, func(t *testing.T, env *doctorEnv) map[string]any {
		return env.configSection(env.secret, redisSettings(redistest.Prepare(t), nil))
	}, "redis", "cannot connect to Redis"},
	{"the password of Redis is wrong", envFault{}, func(t *testing.T, env *doctorEnv) map[string]any {
		return env.configSection(env.secret, redisSettings(redistest.Start(t, "requirepass canary-redis"), map[string]any{"PasswordFile": secretFile(t, "wrong")}))
	}, "redis", "correct Username, Password"},
	{"`AllowedCIDRs` excludes the peers", envFault{}, func(t *testing.T, env *doctorEnv) map[string]any {
		section := env.gossipSection(redistest.FreePort(t), "", closedAddr(t))
		section["Gossip"].(map[string]any)["AllowedCIDRs"] = []string{"10.0.0.0/8"}
		return section
	}, "peer", `set Gossip.AllowedCIDRs to ["127.0.0.0/24"]`},
}

// chmodAdvice is the doctor's fix for a secret that everybody can read. Root gets other advice,
// because its files may be meant for a service.
func chmodAdvice() string {
	if os.Geteuid() == 0 {
		return "chmod 600"
	}
	return "o-r"
}

// joinDifferentMember starts a member whose server differs in one setting, and returns the section
// of a node that joins that member.
func (env *doctorEnv) joinDifferentMember(t *testing.T, setting, value string) map[string]any {
	t.Helper()
	peerPort := redistest.FreePort(t)
	other := env.gossipSection(peerPort, "")
	other["Gossip"].(map[string]any)["Name"] = "there"
	other["Servers"].(map[string]any)["pacs"].(map[string]any)[setting] = value
	startNode(t, other)
	return env.gossipSection(redistest.FreePort(t), "", "127.0.0.1:"+peerPort)
}

// getDoctorReport returns the report of the node's doctor route, decoded and as text.
func getDoctorReport(t *testing.T, n *Node) (report doctor.Report, text string) {
	t.Helper()
	rec := httptest.NewRecorder()
	n.Admin().ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/dicomweb-oauth/doctor", nil))
	if err := json.Unmarshal(rec.Body.Bytes(), &struct{ Data any }{&report}); err != nil || rec.Code != http.StatusOK {
		t.Fatalf("status %d, %v: %s", rec.Code, err, rec.Body)
	}
	return report, rec.Body.String()
}

// findFailure returns the first failed finding with the given name, or an error that contains the
// whole report.
func findFailure(r doctor.Report, name string) (doctor.Finding, error) {
	for _, g := range r.Groups {
		for _, f := range g.Findings {
			if f.State == doctor.StateFailed && (f.Name == name || name == "peer" && strings.HasPrefix(f.Name, "peer ")) {
				return f, nil
			}
		}
	}
	return doctor.Finding{}, fmt.Errorf("no %q that is wrong in %+v", name, r)
}

// TestDoctor_FindsWhatIsBroken builds each broken setup and checks the fix that the doctor
// suggests.
func TestDoctor_FindsWhatIsBroken(t *testing.T) {
	t.Parallel()
	for _, c := range brokenSetUps {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			env := newDoctorEnv(t, c.fault)
			n, _ := startNode(t, c.section(t, env))
			wantFix := strings.ReplaceAll(c.wantFix, "SECRET-FILE", env.secret)
			if f := waitForFailedFinding(t, n, c.finding); !strings.Contains(f.Fix, wantFix) {
				t.Errorf("want %q in what to do, got %q about %q", wantFix, f.Fix, f.Observed)
			}
		})
	}
}

// waitForFailedFinding reruns the checks, bypassing the cached report, until the named finding
// fails. Members need some time to find each other or to have a connection refused.
func waitForFailedFinding(t *testing.T, n *Node, name string) (f doctor.Finding) {
	t.Helper()
	eventually(t, func() (err error) {
		report := n.doctor.RunChecks(t.Context())
		f, err = findFailure(report, name)
		return err
	})
	if f.Fix == "" && !strings.Contains(f.Observed, "set ") {
		t.Errorf("%s has no mend: %s", name, f.Observed)
	}
	return f
}

func TestDoctor_ReportsAFailedUploadEvenIfQueriesWork(t *testing.T) {
	t.Parallel()
	n := failureCase{archive: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			w.WriteHeader(http.StatusInsufficientStorage)
		}
	})}.startNode(t)
	const cause = "the archive's storage is full"
	if _, text := getDoctorReport(t, n); strings.Contains(text, cause) {
		t.Errorf("nothing was sent yet: %s", text)
	}
	n.Data().ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/pacs/studies", strings.NewReader("a study")))
	if report := n.doctor.RunChecks(t.Context()); !strings.Contains(fmt.Sprint(report), cause) {
		t.Errorf("%+v", report)
	}
}

func TestDoctor_TellsAStoppedArchiveFromAWrongURL(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		status    int
		hasStored bool
		want      doctor.State
		wantFix   string
	}{
		{http.StatusMisdirectedRequest, true, doctor.StateFailed, "check the gateway"},
		{http.StatusMisdirectedRequest, false, doctor.StateFailed, "host name"},
		{http.StatusFailedDependency, true, doctor.StateFailed, "encryption key"},
		{http.StatusNotFound, true, doctor.StateNote, "may be down"},
		{http.StatusNotFound, false, doctor.StateFailed, "if this Url has worked before, the archive may be down"},
		{http.StatusMethodNotAllowed, true, doctor.StateNote, "keep Url"},
		{http.StatusMethodNotAllowed, false, doctor.StateNote, "set Url"},
	} {
		s := newTransferScenario(t, nil)
		if c.hasStored {
			s.sendStudies(1)
		}
		s.setArchiveResponse(c.status, "text/plain", "no service", true)
		got := s.n.probeFinding(t.Context(), s.n.currentState().servers[0], s.n.proxy.ProbeQuietly(t.Context(), "pacs"), "")
		if got.State != c.want || !strings.Contains(got.Fix, c.wantFix) || c.hasStored && strings.Contains(got.Fix, "set Url") {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}

func TestDoctor_PassesAWorkingSetup(t *testing.T) {
	t.Parallel()
	env := newDoctorEnv(t, envFault{})
	peerPort := redistest.FreePort(t)
	startNode(t, env.gossipSection(peerPort, ""))
	n, _ := startNode(t, env.gossipSection(redistest.FreePort(t), "", net.JoinHostPort("127.0.0.1", peerPort)))
	eventually(t, func() error {
		if report := n.doctor.RunChecks(t.Context()); !report.OK {
			return fmt.Errorf("%+v", report)
		}
		return nil
	})
	report, text := getDoctorReport(t, n)
	if !report.OK {
		t.Errorf("%+v", report)
	}
	for _, secret := range append(env.idp.Tokens(), oldSecret) {
		if strings.Contains(text, secret) {
			t.Error("the answer holds a secret")
		}
	}
	requests := len(env.idp.Requests())
	getDoctorReport(t, n)
	if len(env.idp.Requests()) != requests {
		t.Error("a token is asked for though one is held")
	}
}

func TestDoctor_FailsForARefusedChangeUntilItIsUndone(t *testing.T) {
	t.Parallel()
	n := startReloadableNode(t, newTestEnv(t).configSection(secretFile(t, oldSecret), nil))
	for key, wantFix := range map[string]string{"RateLimitRequests": "restart Orthanc", "NoSuchSetting": "orthanc-oauth check"} {
		n.editConfig(func(section, _ map[string]any) { section[key] = 5 })
		if _, err := n.Reload(t.Context()); err == nil {
			t.Fatalf("%s: the reload succeeded", key)
		}
		if f, err := findFailure(n.doctor.RunChecks(t.Context()), "configuration"); err != nil || !strings.Contains(f.Observed, key) || !strings.Contains(f.Fix, wantFix) {
			t.Errorf("%s: got %+v, %v", key, f, err)
		}
		n.editConfig(func(section, _ map[string]any) { delete(section, key) })
		if report := n.doctor.RunChecks(t.Context()); !report.OK || stateOf(report, "configuration") != doctor.StateNote {
			t.Errorf("after the change was undone: %+v", report)
		}
		n.mustReload(t)
		if report := n.doctor.RunChecks(t.Context()); !report.OK {
			t.Errorf("after a successful reload: %+v", report)
		}
	}
}

func TestDoctor_AdvisesOnAnUntrustedProviderOnce(t *testing.T) {
	t.Parallel()
	env := newDoctorEnv(t, envFault{provider: func(ca *idptest.CA) (*tls.Config, error) { return ca.Server() }})
	n, _ := startNode(t, env.sectionWith(nil))
	report := n.doctor.RunChecks(t.Context())
	token, err := findFailure(report, "token")
	shown, _ := json.Marshal(report)
	if strings.Count(string(shown), "set TokenVerifySSL") != 1 || err != nil || !strings.Contains(token.Fix, "provider certificate") {
		t.Errorf("%+v", report)
	}
}

func TestDoctor_NamesThePlaceOfAnExpiredSecret(t *testing.T) {
	t.Parallel()
	for _, inline := range []bool{false, true} {
		env := newDoctorEnv(t, envFault{})
		section, want := env.sectionWithRefusal(http.StatusUnauthorized, "invalid_client", "AADSTS7000222: The provided client secret keys are expired."), env.secret
		if inline {
			server := section["Servers"].(map[string]any)["pacs"].(map[string]any)
			delete(server, "ClientSecretFile")
			server["ClientSecret"], want = oldSecret, "the ClientSecret setting"
		}
		n, logs := startNode(t, section)
		f := waitForFailedFinding(t, n, "token")
		log := strings.ReplaceAll(logs.String(), `\\`, `\`) // The log escapes the backslashes of a Windows path.
		for place, text := range map[string]string{"doctor": f.Fix, "status": fmt.Sprint(n.status(t.Context()).Reasons), "log": log} {
			if !strings.Contains(text, "save its Value in "+want) || strings.Contains(text, oldSecret) {
				t.Errorf("the %s does not name %s, or shows the secret: %s", place, want, text)
			}
		}
	}
}

func TestDoctor_NotesAnArchiveWhoseClockIsBehindTheProviders(t *testing.T) {
	t.Parallel()
	for skew, want := range map[time.Duration]doctor.State{45 * time.Second: doctor.StateNote, 0: doctor.StateOK, -45 * time.Second: doctor.StateOK} {
		n, _ := startNode(t, newDoctorEnv(t, envFault{skew: skew}).sectionWith(nil))
		report := n.doctor.RunChecks(t.Context())
		if got := stateOf(report, "archive clock"); got != want || !report.OK {
			t.Errorf("the provider is %v ahead: got %q, want %q in %+v", skew, got, want, report)
		}
	}
}

// stateOf returns the state of the first finding with the given name, or "" if there is none.
func stateOf(r doctor.Report, name string) doctor.State {
	for _, g := range r.Groups {
		for _, f := range g.Findings {
			if f.Name == name {
				return f.State
			}
		}
	}
	return ""
}
