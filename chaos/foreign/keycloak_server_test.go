//go:build chaos

package foreign

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"mime/multipart"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/proctest"
)

const (
	keycloakAdmin    = "admin"
	keycloakPassword = "admin-pass"
	// keycloakStartTimeout allows for the creation of Keycloak's database on a busy machine.
	keycloakStartTimeout = 6 * time.Minute
)

// object is a JSON object of Keycloak's admin API.
type object = map[string]any

// keycloakServer is a running Keycloak. Its public name is localhost, so 127.0.0.1 is an internal name.
type keycloakServer struct {
	home string // the folder of its programs and its database
	port int
	url  string

	adminToken   string
	adminTokenAt time.Time
}

// startKeycloak starts a copy of the distribution in production mode, with an empty database.
func (w *testWorld) startKeycloak(t *testing.T) *keycloakServer {
	t.Helper()
	port, err := freeport.Take()
	must(t, err)
	k := &keycloakServer{home: filepath.Join(w.Dir(), "keycloak"), port: port, url: "http://localhost:" + strconv.Itoa(port)}
	must(t, os.CopyFS(k.home, os.DirFS(filepath.Join(w.programDir, "keycloak"))))
	began := time.Now()
	process, err := w.Start(proctest.Spec{
		Name: "keycloak",
		// kc.sh stays the parent of Java. A PID namespace ends both, even if the test binary crashes.
		Path: "unshare",
		Args: []string{
			"--pid", "--mount-proc", "--kill-child", filepath.Join(k.home, "bin", "kc.sh"), "start", "--optimized", "--cache=local",
			"--http-enabled=true", "--http-host=127.0.0.1", "--http-port=" + strconv.Itoa(port), "--hostname=" + k.url,
		},
		Env: []string{
			"KC_BOOTSTRAP_ADMIN_USERNAME=" + keycloakAdmin, "KC_BOOTSTRAP_ADMIN_PASSWORD=" + keycloakPassword,
			"JAVA_OPTS_APPEND=-XX:TieredStopAtLevel=1 -XX:-UseG1GC -XX:+UseSerialGC", // These flags halve the time of a start.
		},
	})
	must(t, err)
	t.Cleanup(process.Kill) // unshare ignores SIGTERM.
	must(t, proctest.Eventually(t.Context(), keycloakStartTimeout, func(ctx context.Context) error {
		if !process.Running() {
			return proctest.Permanent(fmt.Errorf("keycloak has ended: %s", process.Log(2<<10)))
		}
		return k.logIn(ctx)
	}))
	t.Logf("keycloak grants a token after %v", time.Since(began).Round(time.Second))
	return k
}

func (k *keycloakServer) logIn(ctx context.Context) error {
	form := url.Values{"grant_type": {"password"}, "client_id": {"admin-cli"}, "username": {keycloakAdmin}, "password": {keycloakPassword}}
	const path = "/realms/master/protocol/openid-connect/token"
	raw, err := proctest.Client{Base: localURL(k.port), HTTP: client}.Do(ctx, http.MethodPost, path, "application/x-www-form-urlencoded", strings.NewReader(form.Encode()))
	if err != nil {
		return err
	}
	var granted struct {
		Token string `json:"access_token"`
	}
	err = proctest.Decode(path, raw, &granted)
	k.adminToken = granted.Token
	k.adminTokenAt = time.Now()
	return err
}

// sendAdminRequest sends a request to the admin API, and fails the test unless it succeeds.
func (k *keycloakServer) sendAdminRequest(t *testing.T, method, path, contentType string, body io.Reader) []byte {
	t.Helper()
	if time.Since(k.adminTokenAt) > 20*time.Second { // The token expires after a minute.
		must(t, k.logIn(t.Context()))
	}
	raw, err := proctest.Client{Base: localURL(k.port) + "/admin", Token: k.adminToken, HTTP: client}.Do(t.Context(), method, path, contentType, body)
	must(t, err)
	return raw
}

func (k *keycloakServer) version(t *testing.T) string {
	t.Helper()
	var info struct{ SystemInfo struct{ Version string } }
	must(t, json.Unmarshal(k.sendAdminRequest(t, http.MethodGet, "/serverinfo", "", nil), &info))
	return info.SystemInfo.Version
}

// keycloakRealm is a realm. Its methods do what an administrator does in Keycloak's console.
type keycloakRealm struct {
	server *keycloakServer
	name   string
}

func (k *keycloakServer) createRealm(t *testing.T, name string, settings object) keycloakRealm {
	t.Helper()
	realm := object{"realm": name, "enabled": true}
	maps.Copy(realm, settings)
	k.sendAdminRequest(t, http.MethodPost, "/realms", "application/json", strings.NewReader(toJSON(t, realm)))
	return keycloakRealm{server: k, name: name}
}

func (r keycloakRealm) path() string          { return "/realms/" + r.name }
func (r keycloakRealm) issuer() string        { return r.server.url + r.path() }
func (r keycloakRealm) tokenPath() string     { return r.path() + "/protocol/openid-connect/token" }
func (r keycloakRealm) tokenEndpoint() string { return r.server.url + r.tokenPath() }

func (r keycloakRealm) send(t *testing.T, method, path string, body any) {
	t.Helper()
	r.server.sendAdminRequest(t, method, r.path()+path, "application/json", strings.NewReader(toJSON(t, body)))
}

func (r keycloakRealm) get(t *testing.T, path string, into any) {
	t.Helper()
	must(t, json.Unmarshal(r.server.sendAdminRequest(t, http.MethodGet, r.path()+path, "", nil), into))
}

// keycloakClient is a client of a realm.
type keycloakClient struct {
	realm keycloakRealm
	path  string // in the admin API, below the realm
}

// createClient creates a client with a service account and a secret, unless settings say otherwise.
func (r keycloakRealm) createClient(t *testing.T, id string, settings object) keycloakClient {
	t.Helper()
	all := object{"clientId": id, "standardFlowEnabled": false, "serviceAccountsEnabled": true, "secret": secret}
	maps.Copy(all, settings)
	r.send(t, http.MethodPost, "/clients", all)
	return r.findClient(t, id)
}

func (r keycloakRealm) findClient(t *testing.T, id string) keycloakClient {
	t.Helper()
	var found []struct{ ID string }
	r.get(t, "/clients?clientId="+url.QueryEscape(id), &found)
	if len(found) != 1 {
		t.Fatalf("the realm has %d clients with the ID %s", len(found), id)
	}
	return keycloakClient{realm: r, path: "/clients/" + found[0].ID}
}

func (c keycloakClient) update(t *testing.T, settings object) {
	t.Helper()
	c.realm.send(t, http.MethodPut, c.path, settings)
}

func (c keycloakClient) secret(t *testing.T) string {
	t.Helper()
	var credential struct{ Value string }
	c.realm.get(t, c.path+"/client-secret", &credential)
	return credential.Value
}

// serviceAccountPath returns the path of the client's user in the admin API, below the realm.
func (c keycloakClient) serviceAccountPath(t *testing.T) string {
	t.Helper()
	var account struct{ ID string }
	c.realm.get(t, c.path+"/service-account-user", &account)
	return "/users/" + account.ID
}

func (c keycloakClient) addAudienceMapper(t *testing.T, audience string) {
	t.Helper()
	c.realm.send(t, http.MethodPost, c.path+"/protocol-mappers/models", object{
		"name": "archive", "protocol": "openid-connect", "protocolMapper": "oidc-audience-mapper",
		"config": object{"included.custom.audience": audience, "access.token.claim": "true", "introspection.token.claim": "true"},
	})
}

func (c keycloakClient) assignRealmRole(t *testing.T, name string) {
	t.Helper()
	var role object
	c.realm.get(t, "/roles/"+name, &role)
	c.realm.send(t, http.MethodPost, c.serviceAccountPath(t)+"/role-mappings/realm", []object{role})
}

// importKeySet replaces the client's public keys. It also clears Keycloak's cache of keys, which would
// keep a withdrawn key and delay a new one.
func (c keycloakClient) importKeySet(t *testing.T, keySet string) {
	t.Helper()
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	must(t, form.WriteField("keystoreFormat", "JSON Web Key Set"))
	file, err := form.CreateFormFile("file", "archive.jwks")
	must(t, err)
	_, err = io.WriteString(file, keySet)
	must(t, err)
	must(t, form.Close())
	c.realm.server.sendAdminRequest(t, http.MethodPost, c.realm.path()+c.path+"/certificates/jwt.credential/upload-certificate", form.FormDataContentType(), &body)
	c.realm.send(t, http.MethodPost, "/clear-keys-cache", nil)
}

func (c keycloakClient) importKeys(t *testing.T, pairs ...clientKeyPair) {
	t.Helper()
	var keys []json.RawMessage
	for _, pair := range pairs {
		keys = append(keys, pair.public)
	}
	c.importKeySet(t, toJSON(t, object{"keys": keys}))
}

// countEvents returns the number of the realm's events of one type. The realm must have eventsEnabled.
func (r keycloakRealm) countEvents(t *testing.T, kind string) int {
	t.Helper()
	var events []object
	r.get(t, "/events?max=1000&type="+kind, &events)
	return len(events)
}
