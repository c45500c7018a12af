//go:build chaos

package foreign

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/internal/testkit/proctest"
)

// archiveRole is the role that the guard of a keycloakSite requires.
const archiveRole = "pacs-writer"

// keycloakSite is a realm, and an archive behind a guard that requires an audience and a role.
type keycloakSite struct {
	*testWorld
	realm      keycloakRealm
	archive    *idptest.Target
	archiveURL string
}

func (k *keycloakServer) newSite(t *testing.T, realmName string, realmSettings object) *keycloakSite {
	t.Helper()
	s := &keycloakSite{testWorld: newWorld(t), realm: k.createRealm(t, realmName, realmSettings), archive: idptest.NewTarget(idptest.TargetConfig{})}
	s.realm.createClient(t, introspectionClient, object{"secret": introspectionSecret})
	s.realm.send(t, http.MethodPost, "/roles", object{"name": archiveRole})
	target, err := idptest.Listen(s.archive, idptest.ServerOptions{})
	must(t, err)
	t.Cleanup(target.Close)
	// mod_auth_openidc introspects only over https.
	overTLS := httptest.NewTLSServer(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: fmt.Sprint("127.0.0.1:", k.port)}))
	t.Cleanup(overTLS.Close)
	port, err := freeport.Take()
	must(t, err)
	file := s.renderConfig(t, "apache-keycloak.conf", map[string]any{
		"Port": port, "Dir": s.Dir(), "Target": target.URL, "Introspection": overTLS.URL + s.realm.tokenPath() + "/introspect",
		"Client": introspectionClient, "Secret": introspectionSecret, "Role": archiveRole,
	})
	s.startProgram(t, "apache", port, serverProgram{args: []string{"/usr/sbin/apache2", "-X", "-f", file}})
	s.archiveURL = localURL(port) + "/dicom-web/"
	return s
}

// grantAccess gives a client the audience and the role that the guard requires.
func (s *keycloakSite) grantAccess(t *testing.T, c keycloakClient) {
	t.Helper()
	c.addAudienceMapper(t, introspectionClient)
	c.assignRealmRole(t, archiveRole)
}

// initReport holds the parts of the output of init --json that the tests read.
type initReport struct {
	File    string
	OK      bool
	Grant   []struct{ Do, Run string }
	Refused struct{ Do []string }
}

// runInit runs init for the client "orthanc", with a folder of its own for each method.
func (s *keycloakSite) runInit(t *testing.T, method, input string, flags ...string) initReport {
	t.Helper()
	folder := filepath.Join(s.Dir(), method)
	must(t, os.MkdirAll(folder, 0o700))
	cmd := exec.CommandContext(t.Context(), os.Getenv(binaryVar), append([]string{
		"init", "keycloak", "--json", "--with", method, "--output", filepath.Join(folder, "dicomweb-oauth.json"),
		"--url", s.archiveURL, "--realm-url", s.realm.issuer(), "--client-id", "orthanc",
	}, flags...)...)
	cmd.Stdin = strings.NewReader(input)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, runErr := cmd.Output() // It fails until Keycloak is set up.
	var report initReport
	if err := json.Unmarshal(out, &report); err != nil {
		t.Fatalf("init: %v, %v\n%s%s", runErr, err, out, stderr.String())
	}
	return report
}

// runPrintedCommands logs in with kcadm.sh, and pastes the commands of init's steps into a shell.
func (s *keycloakSite) runPrintedCommands(t *testing.T, report initReport) {
	t.Helper()
	k := s.realm.server
	script := fmt.Sprintf("kcadm.sh config credentials --server %s --realm master --user %s --password %s\n", k.url, keycloakAdmin, keycloakPassword)
	for _, step := range report.Grant {
		script += step.Run + "\n"
	}
	sh := exec.CommandContext(t.Context(), "sh", "-ec", script)
	sh.Env = append(os.Environ(),
		"PATH="+filepath.Join(k.home, "bin")+":"+os.Getenv("PATH"),
		"KC_OPTS=-XX:TieredStopAtLevel=1 -Duser.home="+s.Dir(), // kcadm.sh saves its login in the home folder.
	)
	if out, err := sh.CombinedOutput(); err != nil {
		t.Fatalf("%s%v\n%s", script, err, out)
	}
}

// runProduct runs a command, and returns its output and whether it has succeeded.
func runProduct(t *testing.T, args ...string) (output string, ok bool) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), os.Getenv(binaryVar), args...).CombinedOutput()
	return strings.Join(strings.Fields(string(out)), " "), err == nil
}

// wantDoctor checks the result of doctor for a configuration file, and parts of its output.
func wantDoctor(t *testing.T, file string, wantOK bool, parts ...string) {
	t.Helper()
	output, ok := runProduct(t, "doctor", "--pre", file)
	if ok != wantOK {
		t.Errorf("doctor has succeeded: %v, want %v\n%s", ok, wantOK, output)
	}
	for _, part := range parts {
		if !strings.Contains(output, part) {
			t.Errorf("doctor does not say %q:\n%s", part, output)
		}
	}
}

func (k *keycloakServer) testInitWithSecret(t *testing.T) {
	s := k.newSite(t, "init-secret", nil)
	s.runPrintedCommands(t, s.runInit(t, "secret", "", "--dry-run"))
	registered := s.realm.findClient(t, "orthanc")
	report := s.runInit(t, "secret", registered.secret(t))
	if advice := strings.Join(report.Refused.Do, "; "); !strings.Contains(advice, "Audience mapper") || strings.Contains(advice, "Resource") {
		t.Errorf("the advice of init is %q", advice)
	}
	registered.addAudienceMapper(t, introspectionClient)
	wantDoctor(t, report.File, false, "Service account roles", `roles: "`)
	registered.assignRealmRole(t, archiveRole)
	wantDoctor(t, report.File, true, `roles: "`+archiveRole+`"`, `issuer: "`+s.realm.issuer()+`"`)
	s.sendStudyThroughOrthanc(t, report.File)

	registered.update(t, object{"fullScopeAllowed": false})
	wantDoctor(t, report.File, false, "Full scope allowed")
}

func (k *keycloakServer) testInitWithKey(t *testing.T) {
	s := k.newSite(t, "init-key", nil)
	report := s.runInit(t, "key", "")
	s.runPrintedCommands(t, report)
	wantDoctor(t, report.File, false, "Keys > Import")
	registered := s.realm.findClient(t, "orthanc")
	registered.importKeySet(t, readKeySet(t, report))
	registered.assignRealmRole(t, archiveRole)
	wantDoctor(t, report.File, false, "Audience mapper")
	registered.addAudienceMapper(t, introspectionClient)
	wantDoctor(t, report.File, true)
	s.sendStudyThroughOrthanc(t, report.File)
}

// testInitWithInternalName follows the advice of init for a Keycloak that expects its public name in an
// assertion.
func (k *keycloakServer) testInitWithInternalName(t *testing.T) {
	s := k.newSite(t, "internal-name", nil)
	registered := s.realm.createClient(t, "orthanc", object{"clientAuthenticatorType": "client-jwt"})
	s.grantAccess(t, registered)
	registered.importKeySet(t, readKeySet(t, s.runInit(t, "key", "")))
	report := s.runInit(t, "key", "", "--update", "--realm-url", localURL(k.port)+s.realm.path())
	if advice := strings.Join(report.Refused.Do, "; "); !strings.Contains(advice, "pass that issuer as --realm-url") {
		t.Errorf("the advice of init is %q", advice)
	}
	if report = s.runInit(t, "key", "", "--update", "--token-endpoint", localURL(k.port)+s.realm.tokenPath()); !report.OK {
		t.Errorf("init still fails: %q", report.Refused.Do)
	}
}

// testMoveToKey checks what the steps of init say about an existing client: its secret works until
// Signed JWT is selected, and its key from then on.
func (k *keycloakServer) testMoveToKey(t *testing.T) {
	s := k.newSite(t, "move", nil)
	registered := s.realm.createClient(t, "orthanc", nil)
	s.grantAccess(t, registered)
	withSecret := s.runInit(t, "secret", secret)
	withKey := s.runInit(t, "key", "")
	registered.importKeySet(t, readKeySet(t, withKey))
	wantDoctor(t, withSecret.File, true)
	wantDoctor(t, withKey.File, false, "select Signed JWT")
	registered.update(t, object{"clientAuthenticatorType": "client-jwt"})
	wantDoctor(t, withSecret.File, false, "the client's authenticator is Signed JWT")
	wantDoctor(t, withKey.File, true)
}

func readKeySet(t *testing.T, report initReport) string {
	t.Helper()
	keySet, err := os.ReadFile(filepath.Join(filepath.Dir(report.File), "archive.jwks"))
	must(t, err)
	return string(keySet)
}

// sendStudyThroughOrthanc starts Orthanc with the file that init has written, and sends a study.
func (s *keycloakSite) sendStudyThroughOrthanc(t *testing.T, file string) {
	t.Helper()
	raw, err := os.ReadFile(file)
	must(t, err)
	var settings map[string]any
	must(t, json.Unmarshal(raw, &settings))
	tools := fleettest.RequireOrthanc(t)
	_, plugin := fleettest.RequireProduct(t)
	o, err := s.StartOrthanc(t.Context(), proctest.OrthancConfig{Tools: tools, Name: "orthanc", Plugins: []string{tools.DicomWeb, plugin}, Settings: settings})
	must(t, err)
	must(t, proctest.Eventually(t.Context(), time.Minute, func(ctx context.Context) error { return o.CheckServerRegistered(ctx, "archive") }))
	const images = 3
	must(t, o.Stow(t.Context(), "archive", proctest.Study{Instances: proctest.SyntheticStudy(1, images)}))
	if stored := s.archive.Counts().Stored; stored != images {
		t.Errorf("the archive has stored %d images, want %d", stored, images)
	}
}
