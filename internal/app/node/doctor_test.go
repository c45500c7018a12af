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

	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/redistest"
)

// outside is a provider and an archive that a case has spoilt.
type outside struct {
	*world
	gate   *idptest.Gate
	secret string // file
	ca     string // file with the CA of certificates, which nobody trusts unless told
}

// fault says how the outside differs from one that works.
type fault struct {
	skew              time.Duration // of the provider's clock
	provider, archive func(ca *idptest.CA) (*tls.Config, error)
}

func newOutside(t *testing.T, f fault) *outside {
	t.Helper()
	ca, err := idptest.NewCA()
	if err != nil {
		t.Fatal(err)
	}
	o := &outside{world: new(world), secret: secretFile(t, oldSecret), ca: filepath.Join(t.TempDir(), "ca.pem")}
	write(t, o.ca, string(ca.PEM()))
	o.idp = idptest.New(idptest.Options{Clients: []idptest.Client{{ID: clientID, Secrets: []string{oldSecret}}}, JWT: true, Skew: f.skew})
	o.gate = idptest.NewGate(idptest.GateConfig{State: o.idp.State, Handler: idptest.NewTarget(idptest.TargetConfig{})})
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
	o.token, o.pac = serve(o.idp, f.provider)+"/token", serve(o.gate, f.archive)
	return o
}

// with is a section whose server differs in some keys.
func (o *outside) with(server map[string]any) map[string]any {
	section := o.section(o.secret, nil)
	maps.Copy(section["Servers"].(map[string]any)["pacs"].(map[string]any), server)
	return section
}

// refuses makes the provider refuse with words.
func (o *outside) refuses(status int, code, words string) map[string]any {
	body, _ := json.Marshal(map[string]string{"error": code, "error_description": words})
	o.idp.Always(idptest.Answer{Kind: idptest.Raw, Status: status, Body: string(body), Header: map[string]string{"Content-Type": "application/json"}})
	return o.with(nil)
}

// nobody is a host that no DNS is asked about: a label has 63 characters at most.
var nobody = strings.Repeat("x", 64) + ".example.com"

// closed is an address where nobody listens.
func closed(t *testing.T) string { return "127.0.0.1:" + redistest.FreePort(t) }

// shares is a section with a gossip cluster on a port.
func (o *outside) shares(port, key string, peers ...string) map[string]any {
	section := o.section(o.secret, gossipOn("here", peers...))
	g := section["Gossip"].(map[string]any)
	g["BindPort"], _ = strconv.Atoi(port)
	if key != "" {
		g["SecretKey"] = key
	}
	return section
}

const otherKey = "ZmVkY2JhOTg3NjU0MzIxMGZlZGNiYTk4NzY1NDMyMTA="

// brokenSetUps are made for real. The finding named is wrong in each, and says how to fix
// it.
var brokenSetUps = []struct {
	what    string
	fault   fault
	section func(t *testing.T, o *outside) map[string]any
	finding string
	does    string // part of what it says to do
}{
	{"the client secret is wrong", fault{}, func(t *testing.T, o *outside) map[string]any {
		write(t, o.secret, newSecret)
		return o.with(nil)
	}, "token", "check ClientId and the client secret"},
	{"the client secret has expired (Entra ID)", fault{}, func(_ *testing.T, o *outside) map[string]any {
		return o.refuses(http.StatusUnauthorized, "invalid_client", "AADSTS7000222: The provided client secret keys for app 'radiology' are expired.")
	}, "token", "its Value to ClientSecretFile"},
	{"the tenant in `TokenEndpoint` is wrong (Entra ID)", fault{}, func(_ *testing.T, o *outside) map[string]any {
		return o.refuses(http.StatusBadRequest, "invalid_request", "AADSTS90002: Tenant 'hospital.example.com' not found.")
	}, "token", "check TenantId"},
	{"`TokenEndpoint` is a login page", fault{}, func(_ *testing.T, o *outside) map[string]any {
		o.idp.Always(idptest.Answer{Kind: idptest.HTML})
		return o.with(nil)
	}, "token", "check TokenEndpoint"},
	{"the client has no role at the archive", fault{}, func(_ *testing.T, o *outside) map[string]any {
		o.gate.Script(idptest.GateScript{Forbid: true})
		return o.with(nil)
	}, "archive", "assign it there"},
	{"a guard sends to a login page", fault{}, func(_ *testing.T, o *outside) map[string]any {
		o.gate.Script(idptest.GateScript{Refuse: http.StatusFound})
		return o.with(nil)
	}, "archive", "bearer tokens"},
	{"`Url` is not the root of DICOMweb", fault{}, func(_ *testing.T, o *outside) map[string]any {
		return o.with(map[string]any{"Url": strings.TrimSuffix(o.token, "token") + "elsewhere"})
	}, "archive", "before /studies"},
	{"the provider's CA is a private one", fault{provider: func(ca *idptest.CA) (*tls.Config, error) { return ca.Server() }}, func(_ *testing.T, o *outside) map[string]any {
		return o.with(nil)
	}, "provider certificate", "set TokenVerifySSL"},
	{"the archive's certificate has expired", fault{archive: func(ca *idptest.CA) (*tls.Config, error) { return ca.ExpiredServer() }}, func(_ *testing.T, o *outside) map[string]any {
		return o.with(map[string]any{"VerifySSL": o.ca})
	}, "archive certificate", "renew its certificate"},
	{"the archive's certificate is about to expire", fault{archive: func(ca *idptest.CA) (*tls.Config, error) { return ca.ServerUntil(time.Now().Add(150 * time.Minute)) }}, func(_ *testing.T, o *outside) map[string]any {
		return o.with(map[string]any{"VerifySSL": o.ca})
	}, "archive certificate", "before that day"},
	{"the archive is down", fault{}, func(t *testing.T, o *outside) map[string]any {
		return o.with(map[string]any{"Url": "http://" + closed(t)})
	}, "archive connection", "correct Url"},
	{"DNS does not know the archive", fault{}, func(_ *testing.T, o *outside) map[string]any {
		return o.with(map[string]any{"Url": "https://" + nobody + "/dicom-web"})
	}, "archive connection", "getent hosts"},
	{"the clock is wrong", fault{skew: 10 * time.Minute}, func(_ *testing.T, o *outside) map[string]any {
		return o.with(nil)
	}, "provider clock", "timedatectl"},
	{"others can read a secret", fault{}, func(t *testing.T, o *outside) map[string]any {
		if err := os.Chmod(o.secret, 0o644); err != nil { //nolint:gosec // what is to be found
			t.Fatal(err)
		}
		return o.with(nil)
	}, "secret file", chmodAdvice()},
	{"`Peers` names this instance only", fault{}, func(t *testing.T, o *outside) map[string]any {
		port := redistest.FreePort(t)
		return o.shares(port, "", "127.0.0.1:"+port)
	}, "peers", "name the other instances"},
	{"a peer is off", fault{}, func(t *testing.T, o *outside) map[string]any {
		return o.shares(redistest.FreePort(t), "", closed(t))
	}, "peer", "start the instance there"},
	{"a peer has another secret key", fault{}, func(t *testing.T, o *outside) map[string]any {
		there := redistest.FreePort(t)
		started(t, o.shares(there, otherKey))
		return o.shares(redistest.FreePort(t), "", "127.0.0.1:"+there)
	}, "peer", "copy the file of SecretKeyFile"},
	{"the gossip port is taken", fault{}, func(t *testing.T, o *outside) map[string]any {
		there := redistest.FreePort(t)
		started(t, o.shares(there, otherKey))
		return o.shares(there, "")
	}, "members", "free the port"},
	{"a member has another client secret", fault{}, func(t *testing.T, o *outside) map[string]any {
		return o.besideOther(t, "ClientSecretFile", secretFile(t, newSecret))
	}, "configuration", "the same TokenEndpoint, ClientId, client secret"},
	{"a member has another Scope", fault{}, func(t *testing.T, o *outside) map[string]any {
		return o.besideOther(t, "Scope", "another")
	}, "configuration", "the same TokenEndpoint, ClientId, client secret"},
	{"Redis is down", fault{}, func(t *testing.T, o *outside) map[string]any {
		return o.section(o.secret, redisAt(redistest.Prepare(t), nil))
	}, "redis", "is Redis running"},
	{"the password of Redis is wrong", fault{}, func(t *testing.T, o *outside) map[string]any {
		return o.section(o.secret, redisAt(redistest.Start(t, "requirepass canary-redis"), map[string]any{"PasswordFile": secretFile(t, "wrong")}))
	}, "redis", "Redis rejects Username or Password"},
	{"Redis evicts keys", fault{}, func(t *testing.T, o *outside) map[string]any {
		s := redistest.Start(t, "maxmemory 4mb", "maxmemory-policy allkeys-lru")
		for i := range 64 {
			s.Do("SETRANGE", "other:"+strconv.Itoa(i), "200000", "x")
		}
		return o.section(o.secret, redisAt(s, nil))
	}, "redis memory", "raise maxmemory"},
}

// chmodAdvice is the doctor's fix for a secret that everybody can read. Root gets other advice,
// because its files may be meant for a service.
func chmodAdvice() string {
	if os.Geteuid() == 0 {
		return "chmod 600"
	}
	return "o-r"
}

// besideOther starts a member whose server has another setting, and returns what the node
// beside it is configured with.
func (o *outside) besideOther(t *testing.T, setting, value string) map[string]any {
	t.Helper()
	there := redistest.FreePort(t)
	other := o.shares(there, "")
	other["Gossip"].(map[string]any)["Name"] = "there"
	other["Servers"].(map[string]any)["pacs"].(map[string]any)[setting] = value
	started(t, other)
	return o.shares(redistest.FreePort(t), "", "127.0.0.1:"+there)
}

// examine returns what the doctor of a node says, by its route.
func examine(t *testing.T, n *Node) (report doctor.Report, text string) {
	t.Helper()
	rec := httptest.NewRecorder()
	n.Admin().ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/dicomweb-oauth/doctor", nil))
	if err := json.Unmarshal(rec.Body.Bytes(), &struct{ Data any }{&report}); err != nil || rec.Code != http.StatusOK {
		t.Fatalf("status %d, %v: %s", rec.Code, err, rec.Body)
	}
	return report, rec.Body.String()
}

// wrong returns the first finding of a name that is wrong, or what else was found.
func wrong(r doctor.Report, name string) (doctor.Finding, error) {
	for _, g := range r.Groups {
		for _, f := range g.Findings {
			if f.State == doctor.Wrong && (f.Name == name || name == "peer" && strings.HasPrefix(f.Name, "peer ")) {
				return f, nil
			}
		}
	}
	return doctor.Finding{}, fmt.Errorf("no %q that is wrong in %+v", name, r)
}

// TestDoctor_FindsWhatIsBroken makes each set-up, and looks for the fix that the doctor names.
func TestDoctor_FindsWhatIsBroken(t *testing.T) {
	t.Parallel()
	for _, c := range brokenSetUps {
		t.Run(c.what, func(t *testing.T) {
			t.Parallel()
			o := newOutside(t, c.fault)
			n, _ := started(t, c.section(t, o))
			if f := found(t, n, c.finding); !strings.Contains(f.Do, c.does) {
				t.Errorf("want %q in what to do, got %q about %q", c.does, f.Do, f.Seen)
			}
		})
	}
}

// found waits for a finding: members find each other, and a connection is refused, in
// their own time. It goes past the answer that is kept.
func found(t *testing.T, n *Node, name string) (f doctor.Finding) {
	t.Helper()
	eventually(t, func() (err error) {
		report := n.doctor.Now(t.Context())
		f, err = wrong(report, name)
		return err
	})
	if f.Do == "" && !strings.Contains(f.Seen, "set ") {
		t.Errorf("%s has no mend: %s", name, f.Seen)
	}
	return f
}

func TestDoctor_TellsOfTheLastUploadWhereQueriesAreAnswered(t *testing.T) {
	t.Parallel()
	n := broken{archive: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			w.WriteHeader(http.StatusInsufficientStorage)
		}
	})}.node(t)
	const told = "the archive's storage is full"
	if _, text := examine(t, n); strings.Contains(text, told) {
		t.Errorf("nothing was sent yet: %s", text)
	}
	n.Data().ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/pacs/studies", strings.NewReader("a study")))
	if report := n.doctor.Now(t.Context()); !strings.Contains(fmt.Sprint(report), told) {
		t.Errorf("%+v", report)
	}
}

func TestDoctor_NothingIsWrongWithWhatWorks(t *testing.T) {
	t.Parallel()
	o := newOutside(t, fault{})
	there := redistest.FreePort(t)
	started(t, o.shares(there, ""))
	n, _ := started(t, o.shares(redistest.FreePort(t), "", net.JoinHostPort("127.0.0.1", there)))
	eventually(t, func() error {
		if report := n.doctor.Now(t.Context()); !report.Right {
			return fmt.Errorf("%+v", report)
		}
		return nil
	})
	report, text := examine(t, n)
	if !report.Right {
		t.Errorf("%+v", report)
	}
	for _, secret := range append(o.idp.Tokens(), oldSecret) {
		if strings.Contains(text, secret) {
			t.Error("the answer holds a secret")
		}
	}
	asked := len(o.idp.Requests())
	examine(t, n)
	if len(o.idp.Requests()) != asked {
		t.Error("a token is asked for though one is held")
	}
}
