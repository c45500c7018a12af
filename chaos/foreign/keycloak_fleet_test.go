//go:build chaos

package foreign

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/fleettest"
	"orthanc-oauth/internal/testkit/freeport"
	"orthanc-oauth/internal/testkit/proctest"
)

// fleetTimeout limits the wait for a fleet to reach a state. It allows for several renewals.
const fleetTimeout = 3 * time.Minute

// startFleet starts a sidecar for each credential, and waits until gossip has connected them. Each
// credential is a part of the settings of the server "archive".
func (s *keycloakSite) startFleet(t *testing.T, credentials ...object) []*proctest.Sidecar {
	t.Helper()
	ports := make([]int, len(credentials))
	peers := make([]string, len(credentials))
	for i := range ports {
		port, err := freeport.Take()
		must(t, err)
		ports[i] = port
		peers[i] = "127.0.0.1:" + strconv.Itoa(port)
	}
	gossipSecret := make([]byte, 32)
	rand.Read(gossipSecret)
	users, err := fleettest.UsersLine(user, password)
	must(t, err)
	fleet := make([]*proctest.Sidecar, len(credentials))
	for i, credential := range credentials {
		name := "orthanc-" + strconv.Itoa(i)
		server := object{"Url": s.archiveURL, "TokenEndpoint": s.realm.tokenEndpoint(), "ClientId": "orthanc"}
		maps.Copy(server, credential)
		gossip := object{"Name": name, "BindAddr": "127.0.0.1", "BindPort": ports[i], "Peers": peers, "SecretKey": base64.StdEncoding.EncodeToString(gossipSecret)}
		fleet[i], err = s.StartSidecar(t.Context(), proctest.SidecarConfig{
			Binary: os.Getenv(binaryVar), Name: name, Users: users, User: user, Password: password, Token: adminToken,
			Section: object{"CacheBackend": "gossip", "Gossip": gossip, "Servers": object{"archive": server}},
		})
		must(t, err)
	}
	for _, member := range fleet {
		must(t, proctest.Eventually(t.Context(), fleetTimeout, func(context.Context) error {
			if status := readStatus(t, member); status.Members != len(fleet) || status.KeysPending > 0 {
				return fmt.Errorf("%s is not ready: %+v", member.Name, status)
			}
			return nil
		}))
	}
	return fleet
}

type memberStatus struct {
	Status      string
	Reasons     []string
	Members     int
	KeysPending int `json:"keys_pending"`
}

func readStatus(t *testing.T, member *proctest.Sidecar) memberStatus {
	t.Helper()
	var response struct{ Data memberStatus }
	must(t, member.Get(t.Context(), "/dicomweb-oauth/status", &response))
	return response.Data
}

func queryArchive(ctx context.Context, member *proctest.Sidecar) error {
	_, err := member.Data.Do(ctx, http.MethodGet, "/archive/studies?limit=1", "", nil)
	return err
}

func (k *keycloakServer) testSharedToken(t *testing.T) {
	s := k.newSite(t, "sharing", object{"eventsEnabled": true, "accessTokenLifespan": 3600})
	s.grantAccess(t, s.realm.createClient(t, "orthanc", nil))
	credential := object{"ClientSecret": secret}
	for _, member := range s.startFleet(t, credential, credential, credential) {
		must(t, queryArchive(t.Context(), member))
	}
	if granted := s.realm.countEvents(t, "CLIENT_LOGIN"); granted != 1 {
		t.Errorf("Keycloak has granted %d tokens, want 1", granted)
	}
}

// testRefusedMember gives each machine its own key, and withdraws the key of the one that requests the
// fleet's tokens.
func (k *keycloakServer) testRefusedMember(t *testing.T) {
	s := k.newSite(t, "refused-member", object{"accessTokenLifespan": 20})
	registered := s.realm.createClient(t, "orthanc", object{"clientAuthenticatorType": "client-jwt"})
	s.grantAccess(t, registered)
	var keys []clientKeyPair
	var credentials []object
	for _, id := range []string{"machine-0", "machine-1", "machine-2"} {
		pair := newRSAKeyPair(t, id)
		file, err := s.WriteFile(id+".key", pair.private)
		must(t, err)
		keys = append(keys, pair)
		credentials = append(credentials, object{"PrivateKeyFile": file, "AssertionAudience": s.realm.issuer()})
	}
	registered.importKeys(t, keys...)
	fleet := s.startFleet(t, credentials...)
	leader := awaitLeader(t, fleet)
	registered.importKeys(t, slices.Delete(keys, leader, leader+1)...)
	refused := fleet[leader]
	good := slices.Delete(slices.Clone(fleet), leader, leader+1)

	must(t, proctest.Eventually(t.Context(), fleetTimeout, func(context.Context) error {
		for _, member := range good { // The end of the wait must not cancel a query, which would look like a failure.
			if err := queryArchive(t.Context(), member); err != nil {
				return proctest.Permanent(fmt.Errorf("a query of %s has failed: %w", member.Name, err))
			}
		}
		refusedErr := queryArchive(t.Context(), refused)
		status := readStatus(t, refused)
		if refusedErr != nil || status.Status != "degraded" {
			return errors.Join(refusedErr, fmt.Errorf("the refused member reports %+v", status))
		}
		return nil
	}))
	s.checkOnlyRefusedMemberReportsIt(t, refused, good)
}

// missingKeyHint is a part of the hint for a key that Keycloak does not have.
const missingKeyHint = "does not have this instance's public key"

func (s *keycloakSite) checkOnlyRefusedMemberReportsIt(t *testing.T, refused *proctest.Sidecar, good []*proctest.Sidecar) {
	t.Helper()
	isWarning := func(line string) bool {
		return strings.Contains(line, "WARN") && strings.Contains(line, missingKeyHint)
	}
	if log := refused.Log(1 << 20); !slices.ContainsFunc(strings.Split(log, "\n"), isWarning) {
		t.Errorf("the refused member has logged no warning with the hint:\n%s", log)
	}
	tokenFile, err := s.WriteFile("admin-token", []byte(adminToken))
	must(t, err)
	if output, ok := runProduct(t, "doctor", refused.Base, "--token-file", tokenFile); ok || !strings.Contains(output, missingKeyHint) {
		t.Errorf("doctor of the refused member has succeeded: %v\n%s", ok, output)
	}
	for _, member := range good {
		if status := readStatus(t, member); status.Status != "healthy" {
			t.Errorf("%s reports %+v", member.Name, status)
		}
	}
}

// awaitLeader queries the archive until one member has obtained two tokens, and returns its index. One token
// does not show who leads, because another member may step in while the fleet is forming.
func awaitLeader(t *testing.T, fleet []*proctest.Sidecar) (leader int) {
	t.Helper()
	must(t, proctest.Eventually(t.Context(), fleetTimeout, func(context.Context) error {
		for _, member := range fleet {
			must(t, queryArchive(t.Context(), member))
		}
		leader = slices.IndexFunc(fleet, func(member *proctest.Sidecar) bool { return countOwnTokens(t, member) >= 2 })
		if leader < 0 {
			return errors.New("no member has obtained two tokens")
		}
		return nil
	}))
	return leader
}

func countOwnTokens(t *testing.T, member *proctest.Sidecar) int {
	t.Helper()
	var response struct {
		Data struct {
			Servers []struct {
				Acquisitions int `json:"token_acquisitions"`
			}
		}
	}
	must(t, member.Get(t.Context(), "/dicomweb-oauth/servers", &response))
	return response.Data.Servers[0].Acquisitions
}
