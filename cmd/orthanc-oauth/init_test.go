package main

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/cmd/orthanc-oauth/internal/wizard"
	"orthanc-oauth/internal/testkit/awstest"
	"orthanc-oauth/internal/testkit/certtest"
	"orthanc-oauth/internal/testkit/cloudtest"
	"orthanc-oauth/internal/testkit/idptest"
	"orthanc-oauth/tokens/provider/assertion"
)

const initSecret = "canary/init+secret=of%length"

// initEnv is a new user's environment: a provider, an archive that requires its tokens, and an
// empty folder.
type initEnv struct {
	t       *testing.T
	dir     string
	idp     *idptest.IdP
	token   string // URL of the token endpoint
	archive string
	private []string // secrets that must not appear in any output
}

func newInitEnv(t *testing.T, keys ...crypto.PublicKey) *initEnv {
	t.Helper()
	client := idptest.Client{ID: "orthanc", Secrets: []string{initSecret}, Keys: keys}
	n := &initEnv{t: t, dir: t.TempDir(), private: []string{initSecret}}
	n.idp = idptest.New(idptest.Options{Clients: []idptest.Client{client}})
	n.token = n.startServer(n.idp) + "/token"
	gate := idptest.NewGate(idptest.GateConfig{State: n.idp.State, Handler: idptest.NewTarget(idptest.TargetConfig{})})
	n.archive = n.startServer(gate) + "/dicom-web/"
	return n
}

func (e *initEnv) startServer(h http.Handler) string {
	e.t.Helper()
	s, err := idptest.Listen(h, idptest.ServerOptions{})
	must(e.t, err)
	e.t.Cleanup(s.Close)
	return s.URL
}

func (e *initEnv) writeFile(name, content string) string {
	e.t.Helper()
	path := filepath.Join(e.dir, name)
	writePrivateFile(e.t, path, content)
	return path
}

func (e *initEnv) outputPath() string { return filepath.Join(e.dir, "oauth.json") }

// runInit runs the init command, and checks that neither its output nor the configuration contains
// a secret or token.
func (e *initEnv) runInit(stdin string, args ...string) commandResult {
	e.t.Helper()
	line := []string{"init", "--output", e.outputPath()}
	if machine.IsWindows {
		line = append(line, "--sidecar=false") // the same default as elsewhere; args can override it
	}
	got := runCommand(e.t, stdin, append(line, args...)...)
	written, _ := os.ReadFile(e.outputPath()) // the file may not exist
	for _, secret := range append(e.idp.Tokens(), e.private...) {
		if strings.Contains(got.out+got.errOut+string(written), secret) {
			e.t.Errorf("init %s shows %q:\n%s\n%s", strings.Join(args, " "), secret, got.out, got.errOut)
		}
	}
	return got
}

// wantSuccess checks that init reached the archive and wrote a valid configuration.
func (e *initEnv) wantSuccess(got commandResult) {
	e.t.Helper()
	if got.code != exitOK || !strings.Contains(got.out, "Archive: accepted the token (HTTP status 20") || got.errOut != "" {
		e.t.Errorf("code %d\n%s\n%s", got.code, got.out, got.errOut)
	}
	if check := runCommand(e.t, "", "check", e.outputPath()); check.code != exitOK {
		e.t.Errorf("check says %s", check.errOut)
	}
}

// signingKey returns an RSA key in PEM with a certificate.
func signingKey(t *testing.T) (*rsa.PrivateKey, string) {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	must(t, err)
	about := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "orthanc"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}
	return key, certtest.KeyPEM(t, key) + certtest.SelfSign(t, about, key)
}

// For each kind of OAuth client, one init command leads from an empty folder to a response from the
// archive.
func TestInit_CreatesAWorkingConfiguration(t *testing.T) {
	t.Parallel()
	key, text := signingKey(t)
	tests := map[string]struct {
		line string // KEY, TOKEN and the like are filled in
		keys []string
	}{
		"azure, secret":      {"azure --tenant t", []string{"ClientSecretFile", "Scope"}},
		"azure, certificate": {"azure --private-key-file KEY", []string{"PrivateKeyFile"}},
		"keycloak, secret":   {"keycloak --realm-url REALM", []string{"ClientSecretFile"}},
		"keycloak, key":      {"keycloak --private-key-file KEY --key-id 1", []string{"PrivateKeyFile", "KeyId"}},
		"auth0, secret":      {"auth0 --audience https://a.example/", []string{"Audience"}},
		"auth0, key":         {"auth0 --audience https://a.example/ --with key --private-key-file KEY", []string{"PrivateKeyFile"}},
		"okta, secret":       {"okta --scope dicomweb", []string{"Scope"}},
		"okta, key":          {"okta --scope dicomweb --private-key-file KEY", []string{"PrivateKeyFile"}},
		"smart, FHIR base":   {"smart --fhir-base FHIR --private-key-file KEY", []string{"FhirBase"}},
		"smart, endpoint":    {"smart --private-key-file KEY --with token-endpoint", []string{"Algorithm"}},
		"aws, OIDC":          {"aws --audience a", []string{"ClientSecretFile", "Audience"}},
		"generic, secret":    {"generic --audience a --resource r", []string{"Audience", "Resource"}},
		"generic, key":       {"generic --private-key-file KEY", []string{"PrivateKeyFile"}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			n := newInitEnv(t, key.Public())
			n.idp.Publish(map[string]any{"token_endpoint": n.token, "token_endpoint_auth_signing_alg_values_supported": []string{"RS384"}})
			base := strings.TrimSuffix(n.token, "/token")
			line := strings.NewReplacer("KEY", n.writeFile("own.key", text), "REALM", base+"/realms/hospital", "FHIR", base+"/fhir").Replace(tt.line)
			if !strings.Contains(line, base) {
				line += " --token-endpoint " + n.token
			}
			n.wantSuccess(n.runInit(initSecret+"\n", strings.Fields(line+" --client-id orthanc --url "+n.archive)...))
			written, err := os.ReadFile(n.outputPath())
			must(t, err)
			for _, want := range tt.keys {
				if !strings.Contains(string(written), `"`+want+`"`) {
					t.Errorf("no %s in\n%s", want, written)
				}
			}
		})
	}
}

// TestInit_WorkloadFederation authenticates with a token that another provider has written to a
// file.
func TestInit_WorkloadFederation(t *testing.T) {
	t.Parallel()
	key, text := signingKey(t)
	for _, kind := range []string{"azure --tenant t", "generic"} {
		n := newInitEnv(t, key.Public())
		signer, err := assertion.New(assertion.Config{ClientID: "orthanc", Key: []byte(text)})
		must(t, err)
		issued, err := signer.Assertion(n.token, time.Now())
		must(t, err)
		n.private = append(n.private, issued.Reveal())
		file := n.writeFile("workload.token", issued.Reveal())
		n.wantSuccess(n.runInit("", strings.Fields(kind+" --assertion-file "+file+" --token-endpoint "+n.token+" --client-id orthanc --url "+n.archive)...))
	}
}

// TestInit_MachinesAndAccounts covers the machine identities and accounts of Azure and Google.
func TestInit_MachinesAndAccounts(t *testing.T) {
	key, text := signingKey(t)
	const email = "orthanc@hospital.iam.gserviceaccount.com"
	cloud := &cloudtest.Cloud{
		Assigned: []string{"11-22"}, IdentityHeader: "canary-header", RefreshToken: "canary-refresh", Subject: "canary-subject",
		Accounts: map[string]cloudtest.Account{email: {Key: &key.PublicKey, KeyID: "1"}},
	}
	n := newInitEnv(t)
	n.private = append(n.private, "canary-", "token-1-of")
	at := n.startServer(cloud)
	t.Setenv("IDENTITY_ENDPOINT", at+"/msi/token")
	t.Setenv("IDENTITY_HEADER", "canary-header")
	t.Setenv("GCE_METADATA_HOST", strings.TrimPrefix(at, "http://"))
	archive := n.startServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !cloud.Granted(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")) {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	account, err := json.Marshal(map[string]string{"type": "service_account", "client_email": email, "private_key_id": "1", "private_key": text, "token_uri": at + "/token"})
	must(t, err)
	user := fmt.Sprintf(`{"type": "authorized_user", "client_id": "c", "client_secret": "canary-user", "refresh_token": "canary-refresh", "token_uri": %q}`, at+"/token")
	pool := fmt.Sprintf(`{"type": "external_account", "audience": "//iam.googleapis.com/projects/1/x", "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
		"token_url": %q, "service_account_impersonation_url": %q, "credential_source": {"file": %q}}`,
		at+"/v1/token", at+"/v1/projects/-/serviceAccounts/"+email+":generateAccessToken", n.writeFile("subject", "canary-subject"))
	for line, grants := range map[string]string{
		"azure --with managed-identity":                                            "az vm identity assign",
		"azure --identity-client-id 11-22":                                         "DICOM Data Owner",
		"google --service-account-file " + n.writeFile("account", string(account)): "--member=serviceAccount:" + email,
		"google --authorized-user-file " + n.writeFile("user", user):               "--member=user:EMAIL",
		"google --external-account-file " + n.writeFile("pool", pool):              "--member=serviceAccount:" + email,
		"google --with machine":                                                    "--member=serviceAccount:EMAIL",
		"google --service-account " + email:                                        "--member=serviceAccount:" + email,
	} {
		got := n.runInit("", strings.Fields(line+" --force --url "+archive)...)
		n.wantSuccess(got)
		if !strings.Contains(got.out, grants) {
			t.Errorf("%s: no %q in\n%s", line, grants, got.out)
		}
	}
}

// TestInit_AWS signs requests with credentials from EC2, a profile and a long-term access key.
func TestInit_AWS(t *testing.T) {
	cloud := &awstest.Cloud{Role: "orthanc"}
	n := newInitEnv(t)
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", n.startServer(cloud))
	archive := n.startServer(&awstest.Archive{Cloud: cloud}) + "/datastore/0123456789abcdef0123456789abcdef/"
	const role = "arn:aws:iam::123456789012:role/orthanc"
	got := n.runInit("", "aws", "--url", archive, "--region", "eu-west-1", "--role-arn", role)
	n.wantSuccess(got)
	if !strings.Contains(got.out, "aws iam put-role-policy --role-name orthanc ") {
		t.Errorf("no policy in\n%s", got.out)
	}

	lent, _ := cloud.LookupSession("ASIAEXAMPLE000000001")
	n.private = append(n.private, lent.Secret, lent.Token)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", n.writeFile("credentials", fmt.Sprintf(
		"[pacs]\naws_access_key_id = %s\naws_secret_access_key = %s\naws_session_token = %s\n", lent.AccessKey, lent.Secret, lent.Token)))
	n.wantSuccess(n.runInit("", "aws", "--url", archive, "--region", "eu-west-1", "--profile", "pacs", "--force"))

	lasting := n.startServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.Header.Get("Authorization"), "AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/") {
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	n.wantSuccess(n.runInit(initSecret, "aws", "--url", lasting, "--region", "eu-west-1", "--access-key-id", "AKIAIOSFODNN7EXAMPLE", "--force"))
}

// Init generates a key without testing it. Once the key is registered, the printed command line
// tests it.
func TestInit_MakesAKeyToRegister(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	args := []string{"smart", "--json", "--token-endpoint", n.token, "--client-id", "orthanc", "--url", n.archive}
	got := n.runInit("", args...)
	var report wizard.Report
	must(t, json.Unmarshal([]byte(got.out), &report))
	if got.code != exitOK || report.OK || report.Test != nil || len(n.idp.Requests()) != 0 {
		t.Fatalf("an unregistered key was tested: code %d\n%s", got.code, got.out)
	}
	private, err := os.ReadFile(filepath.Join(n.dir, "archive.key"))
	must(t, err)
	n.private = append(n.private, strings.Split(string(private), "\n")[1])
	var set struct {
		Keys []struct{ Kty, Kid, D string }
	}
	must(t, json.Unmarshal(report.PublicKeys, &set))
	if len(set.Keys) != 1 || set.Keys[0].Kty != "RSA" || set.Keys[0].Kid == "" || set.Keys[0].D != "" {
		t.Errorf("to register: %s", report.PublicKeys)
	}
	published, err := os.ReadFile(filepath.Join(n.dir, "archive.jwks")) // not .json, or Orthanc would read it
	if err != nil || !strings.Contains(string(published), `"kid":"`+set.Keys[0].Kid+`"`) || !strings.Contains(report.Grant[0].Instruction, filepath.Join(n.dir, "archive.jwks")) {
		t.Errorf("to publish: %s, %v\n%+v", published, err, report.Grant)
	}
	block, _ := pem.Decode(private)
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	must(t, err)

	registered := newInitEnv(t, key.(crypto.Signer).Public())
	again := strings.NewReplacer(n.token, registered.token, n.archive, registered.archive).Replace(report.Next[0].Command)
	n.wantSuccess(runCommand(t, "", strings.Fields(again)[1:]...))
}

func TestInit_ReportsWhichSideFailedAndWhatToDo(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	args := []string{"generic", "--token-endpoint", n.token, "--client-id", "orthanc", "--url", n.archive}
	got := n.runInit("canary-wrong", args...)
	for _, want := range []string{"error: the token request failed: status 401", "invalid_client", "client secret"} {
		if got.code != exitFailed || !strings.Contains(got.errOut, want) || strings.Contains(got.errOut, "canary") {
			t.Errorf("code %d, no %q in\n%s", got.code, want, got.errOut)
		}
	}
	if !strings.Contains(got.out, "orthanc-oauth init generic --with secret ") {
		t.Errorf("no way to try again in\n%s", got.out)
	}
	got = n.runInit(initSecret, append(args, "--force", "--json", "--url", n.startServer(http.NotFoundHandler()))...)
	var report wizard.Report
	must(t, json.Unmarshal([]byte(got.out), &report))
	if got.code != exitFailed || report.OK || report.Failure == nil || report.Failure.Stage != "archive" || !strings.Contains(report.Failure.Reason, "404") {
		t.Errorf("code %d\n%s", got.code, got.out)
	}
}

func TestInit_ReportsTheArchivesStatusInOneSentence(t *testing.T) {
	t.Parallel()
	for status, want := range map[int]string{
		http.StatusBadGateway:       "error: the archive returned 502 (Bad Gateway)",
		http.StatusMethodNotAllowed: "error: the archive returned 405 (Method Not Allowed)",
	} {
		n := newInitEnv(t)
		archive := n.startServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		if got := n.runInit(initSecret, n.genericArgs("--url", archive)...); got.code != exitFailed || !strings.Contains(got.errOut, want) {
			t.Errorf("code %d, no %q in\n%s", got.code, want, got.errOut)
		}
	}
}

// With AWS's access keys, the archive is the first to see a wrong secret.
func TestInit_SuspectsTheSecretOnlyIfTheArchiveRejectsASignature(t *testing.T) {
	t.Parallel()
	for status, want := range map[int]bool{http.StatusUnauthorized: true, http.StatusForbidden: true, http.StatusBadGateway: false} {
		n := newInitEnv(t)
		archive := n.startServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		if got := n.runInit(initSecret, n.genericArgs("--url", archive)...); got.code != exitFailed || strings.Contains(got.out, " is wrong") {
			t.Errorf("status %d for a token: %+v", status, got)
		}
		got := n.runInit(initSecret, "aws", "--url", archive, "--region", "eu-west-1", "--access-key-id", "AKIAIOSFODNN7EXAMPLE", "--force")
		if got.code != exitFailed || strings.Contains(got.out, " is wrong") != want {
			t.Errorf("status %d for a signature: %+v", status, got)
		}
	}
}

func TestInit_TakesAProviderOverHTTPIfTheFileAllowsIt(t *testing.T) {
	t.Parallel()
	for _, isAllowed := range []bool{false, true} {
		n := newInitEnv(t)
		n.writeFile("oauth.json", fmt.Sprintf(`{"DicomWebOAuth": {"AllowInsecure": %t}}`, isAllowed))
		got := n.runInit(initSecret, "keycloak", "--realm-url", "http://keycloak:8080/realms/hospital", "--client-id", "orthanc", "--url", n.archive, "--dry-run")
		if (got.code == 0) != isAllowed || !strings.Contains(got.errOut, "unencrypted") {
			t.Errorf("with AllowInsecure %t: code %d\n%s", isAllowed, got.code, got.errOut)
		}
	}
}

// An error names the flag at fault, and init leaves no files behind.
func TestInit_NamesTheFlagThatIsWrong(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	good := []string{"--token-endpoint", n.token, "--client-id", "orthanc", "--url", n.archive}
	tests := map[string][]string{
		"--url is missing: ":                                             append([]string{"generic"}, good[:4]...),
		"--url is not a valid URL; example: ":                            {"generic", "--url", "archive"},
		"--tenant is missing: ":                                          {"azure", "--url", n.archive, "--client-id", "x"},
		"--realm-url is not valid; expected: ":                           {"keycloak", "--realm-url", "https://kc.example.com/"},
		"--client-secret-file is missing: ":                              append([]string{"generic"}, good...),
		"--client-secret-file: ":                                         append([]string{"generic", "--client-secret-file", "/nowhere"}, good...),
		"error: --token-endpoint: the URL uses http":                     append([]string{"generic"}, "--client-id", "x", "--url", n.archive, "--token-endpoint", "http://idp.example.com/"),
		"--profile cannot be used together with --with key":              {"aws", "--with", "keys", "--profile", "p"},
		"--with \"x\" is not a known method; choose one of: secret, key": {"okta", "--with", "x"},
		"belong to different authentication methods":                     {"aws", "--profile", "p", "--access-key-id", "a"},
		"--name \"a/b\" is not valid":                                    {"generic", "--name", "a/b"},
		"nowhere does not exist; install Orthanc first":                  {"generic", "--output", "/nowhere/x.json"},
		"--scope: found ":                                                append([]string{"generic", "--scope", "a  b"}, good...),
		"--peers[1]: found ":                                             append([]string{"generic", "--peers", "a,b:c"}, good...),
	}
	for want, args := range tests {
		stdin := "secret-of-a-newcomer"
		if strings.Contains(want, "secret-file is missing") {
			stdin = ""
		}
		got := n.runInit(stdin, args...)
		if got.code != exitFailed || !strings.Contains(got.errOut, want) || strings.Count(got.errOut, "\n") != 1 || got.out != "" {
			t.Errorf("%v: code %d\n%s%s\nwant %s", args, got.code, got.out, got.errOut, want)
		}
	}
	all := n.runInit("", "generic")
	for _, flag := range []string{"url", "token-endpoint", "client-id"} {
		if strings.Count(all.errOut, "error: --"+flag+" is missing: ") != 1 || strings.Count(all.errOut, "\n") != 3 {
			t.Errorf("not all missing flags are reported at once:\n%s", all.errOut)
		}
	}
	two := n.runInit("secret-of-a-newcomer", append([]string{"generic", "--peers", "a:b,b:c"}, good...)...)
	if strings.Count(two.errOut, "error: --peers[") != 2 {
		t.Errorf("want one line for each error:\n%s", two.errOut)
	}
	if left, err := os.ReadDir(n.dir); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

func TestInit_KeepsExistingFiles(t *testing.T) {
	n := newInitEnv(t)
	n.writeFile("oauth.json", "mine")
	args := []string{"generic", "--token-endpoint", n.token, "--client-id", "orthanc", "--url", n.archive}
	got := n.runInit(initSecret, args...)
	if text, err := os.ReadFile(n.outputPath()); got.code != exitFailed || string(text) != "mine" || err != nil || !strings.Contains(got.errOut, "--force") {
		t.Errorf("code %d, %q, %v\n%s", got.code, text, err, got.errOut)
	}
	n.wantSuccess(n.runInit(initSecret, append(args, "--force")...))
	must(t, os.Remove(n.outputPath()))
	if got = n.runInit("another-secret", args...); got.code != exitFailed || !strings.Contains(got.errOut, "archive.secret already exists") {
		t.Errorf("a secret was replaced: code %d\n%s", got.code, got.errOut)
	}
	n.wantSuccess(n.runInit("", args...)) // reuses the existing secret
	must(t, os.Chmod(filepath.Join(n.dir, "archive.secret"), 0o644))
	n.wantSuccess(n.runInit(initSecret, append(args, "--force")...))
	wantAccess(t, filepath.Join(n.dir, "archive.secret"), 0o640)
	must(t, os.Chmod(filepath.Join(n.dir, "archive.secret"), 0o600))
	t.Setenv("ORTHANC_OAUTH_TEST_SECRET", initSecret)
	n.wantSuccess(n.runInit("", append(args, "--force", "--client-secret-env", "ORTHANC_OAUTH_TEST_SECRET")...))
	for name, mode := range map[string]os.FileMode{"oauth.json": 0o640, "archive.secret": 0o600} {
		wantAccess(t, filepath.Join(n.dir, name), mode)
	}
}

// The package installs an example file that sets nothing. Init replaces it without --force.
func TestInit_ReplacesThePackagedExampleFile(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	example, err := os.ReadFile("../../deploy/debian/dicomweb-oauth.json")
	must(t, err)
	n.writeFile("oauth.json", string(example))
	n.wantSuccess(n.runInit(initSecret, "generic", "--token-endpoint", n.token, "--client-id", "orthanc", "--url", n.archive))
}

// The first instance generates the gossip secret and lists the files to copy. An instance that
// already has the secret keeps it. Neither needs the other to test the archive.
func TestInit_SharesWithOtherInstances(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	self, err := os.Hostname()
	must(t, err)
	args := []string{"generic", "--token-endpoint", n.token, "--client-id", "orthanc", "--url", n.archive, "--peers", self + ".example.com, orthanc-2.example.com:7946"}
	if got := n.runInit("", append(args, "--dry-run")...); got.code != exitOK || !strings.Contains(got.out, `"SecretKeyFile": `+strconv.Quote(filepath.Join(n.dir, "gossip.key"))) {
		t.Errorf("code %d\n%s%s", got.code, got.out, got.errOut)
	}
	got := n.runInit(initSecret, args...)
	n.wantSuccess(got)
	secret, err := os.ReadFile(filepath.Join(n.dir, "gossip.key"))
	must(t, err)
	files := " /etc/orthanc/oauth.json " + n.dir + "/archive.secret " + n.dir + "/gossip.key"
	if want := "tar -chP" + files + " | ssh orthanc-2.example.com tar -xP\n"; !machine.IsWindows && (strings.Count(got.out, " | ssh ") != 1 || !strings.Contains(got.out, want)) {
		t.Errorf("no %s in\n%s", want, got.out)
	}
	must(t, os.Remove(n.outputPath()))
	n.wantSuccess(n.runInit("", args...))
	if after, err := os.ReadFile(filepath.Join(n.dir, "gossip.key")); err != nil || string(after) != string(secret) || len(secret) != 45 {
		t.Errorf("another gossip secret: %v", err)
	}
}

func TestInit_DryRunWritesAndSendsNothing(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	for _, kind := range []string{"secret", "key"} {
		got := n.runInit("", "generic", "--dry-run", "--with", kind, "--token-endpoint", n.token, "--client-id", "orthanc", "--url", n.archive)
		if got.code != exitOK || !json.Valid([]byte(got.out)) || !strings.Contains(got.errOut, "Allow the client orthanc to use") {
			t.Errorf("%s: code %d\n%s\n%s", kind, got.code, got.out, got.errOut)
		}
	}
	if left, err := os.ReadDir(n.dir); err != nil || len(left) != 0 || len(n.idp.Requests()) != 0 {
		t.Errorf("written: %v, %v; sent: %v", left, err, n.idp.Requests())
	}
}

// There is no test service for a provider that requires client certificates, or for STS, whose
// address follows from the region. This test only checks that the configuration for them is valid.
func TestInit_DryRunIsValidForMethodsWithoutATestService(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	_, text := signingKey(t)
	file := n.writeFile("client.pem", text)
	for line, want := range map[string]string{
		"generic --client-id orthanc --token-endpoint " + n.token + " --certificate-file " + file:                    `"AuthStyle": "tls_client_auth"`,
		"aws --region eu-west-1 --role-arn arn:aws:iam::123456789012:role/orthanc --web-identity-token-file " + file: `"WebIdentityTokenFile": ` + strconv.Quote(file),
	} {
		got := n.runInit("", strings.Fields(line+" --dry-run --url "+n.archive)...)
		if got.code != exitOK || !strings.Contains(got.out, want) {
			t.Errorf("code %d\n%s\n%s", got.code, got.out, got.errOut)
		}
	}
}

// Azure Government needs an explicit scope, and its tokens come from a different login host.
func TestInit_AsksForTheScopeOfAnotherCloud(t *testing.T) {
	t.Parallel()
	args := []string{"init", "azure", "--dry-run", "--tenant", "t", "--client-id", "c", "--url", "https://hospital-pacs.dicom.azurehealthcareapis.us/v2/"}
	if got := runCommand(t, "", args...); got.code != exitFailed || !strings.Contains(got.errOut, "--scope is missing") {
		t.Errorf("code %d\n%s%s", got.code, got.out, got.errOut)
	}
	got := runCommand(t, "", append(args, "--scope", "https://dicom.example.us/.default")...)
	if got.code != exitOK || !strings.Contains(got.out, `"https://login.microsoftonline.us/t/oauth2/v2.0/token"`) {
		t.Errorf("code %d\n%s%s", got.code, got.out, got.errOut)
	}
	out, screen, err := runAtTerminal(
		t, programCommand(t, "init", "azure", "--dry-run", "--with", "managed-identity"),
		dialogTurn{"Service URL", args[len(args)-1] + "\n"}, dialogTurn{"audience of the DICOM service", "https://dicom.example.us/.default\n"},
		dialogTurn{"all instances that share", "\n"},
	)
	if err != nil || !strings.Contains(out, `"Scope": "https://dicom.example.us/.default"`) {
		t.Errorf("%v\n%s\n%s", err, out, screen)
	}
}

// During a key rotation, the JWKS file holds two keys. Init keeps the file as long as it contains
// the current key.
func TestInit_KeepsAKeySetWithItsKey(t *testing.T) {
	t.Parallel()
	n := newInitEnv(t)
	args := []string{"smart", "--token-endpoint", n.token, "--client-id", "orthanc", "--url", n.archive}
	n.runInit("", args...)
	file := filepath.Join(n.dir, "archive.jwks")
	first, err := os.ReadFile(file)
	must(t, err)
	both := strings.Replace(string(first), "[", `[{"kty":"RSA","kid":"older"},`, 1)
	must(t, os.WriteFile(file, []byte(both), 0o600))
	n.runInit("", append(args, "--force")...)
	if text, err := os.ReadFile(file); err != nil || string(text) != both {
		t.Errorf("%s, %v", text, err)
	}
	must(t, os.Remove(filepath.Join(n.dir, "archive.key")))
	must(t, os.Remove(n.outputPath()))
	if got := n.runInit("", args...); got.code != exitFailed || !strings.Contains(got.errOut, "archive.jwks already exists and contains a different public key") || machine.FileExists(n.outputPath()) {
		t.Errorf("code %d\n%s%s", got.code, got.out, got.errOut)
	}
}
