package azure

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strings"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens/provider"
)

// The kinds of identity service, named as they appear in messages.
const (
	imds       = "the instance metadata service (IMDS)"
	appService = "the identity service of App Service or Container Apps"
	arc        = "the Azure Arc agent"
)

// identityService describes the service that issues tokens on this machine.
type identityService struct {
	kind            string
	address         string
	version         string          // the api-version parameter
	resourceIDParam string          // query parameter for the resource ID of an identity
	secret          provider.Secret // proves that this process belongs to the app
	unreachableHint hint.Hint       // advice for the operator if the service is unreachable
	keyDir          string          // directory of Arc's key files, with a trailing separator
}

// detectService identifies the service from the environment, in the same way as Microsoft's own
// libraries.
func detectService(getenv func(string) string) (identityService, error) {
	endpoint, secret := getenv("IDENTITY_ENDPOINT"), getenv("IDENTITY_HEADER")
	switch {
	case getenv("IDENTITY_SERVER_THUMBPRINT") != "":
		return identityService{}, errors.New("managed identity: Service Fabric is not supported; use a certificate")
	case endpoint != "" && secret != "":
		return identityService{
			kind: appService, address: endpoint, version: "2019-08-01", resourceIDParam: "mi_res_id", secret: provider.NewSecret(secret),
			unreachableHint: hint.New("the service at IDENTITY_ENDPOINT does not respond", "it needs a few seconds after a start, and may be unavailable in an init container. If the error persists, restart the app to refresh its environment variables"),
		}, nil
	case endpoint == "" && getenv("MSI_ENDPOINT") != "":
		return identityService{}, errors.New("managed identity: MSI_ENDPOINT without IDENTITY_ENDPOINT means Azure ML or Cloud Shell, which are not supported; use a client secret or a certificate instead of ManagedIdentity")
	case endpoint != "" && getenv("IMDS_ENDPOINT") != "", isArcInstalled(getenv):
		endpoint = cmp.Or(endpoint, "http://127.0.0.1:40342/metadata/identity/oauth2/token")
		return identityService{
			kind: arc, address: endpoint, version: "2020-06-01", resourceIDParam: "msi_res_id", keyDir: arcKeyDir(getenv),
			unreachableHint: hint.New("the Azure Arc agent does not respond", "run azcmagent show to check it. A container must use the host's network"),
		}, nil
	}
	return identityService{
		kind: imds, address: "http://169.254.169.254/metadata/identity/oauth2/token", version: "2018-02-01", resourceIDParam: "msi_res_id",
		unreachableHint: hint.New("cannot reach Azure's managed identity service at 169.254.169.254", "on an Azure machine, check the firewall and the container's network. Outside Azure, use a certificate or a client secret"),
	}, nil
}

// isArcInstalled reports whether the Arc agent is installed. The check is needed because system
// services do not get the agent's environment variables.
func isArcInstalled(getenv func(string) string) bool {
	agent := "/opt/azcmagent/bin/himds"
	if runtime.GOOS == "windows" {
		agent = filepath.Join(getenv("ProgramFiles"), "AzureConnectedMachineAgent", "himds.exe")
	}
	_, err := os.Stat(agent)
	return err == nil
}

func arcKeyDir(getenv func(string) string) string {
	if runtime.GOOS == "windows" {
		return filepath.Join(getenv("ProgramData"), "AzureConnectedMachineAgent", "Tokens") + `\`
	}
	return "/var/opt/azcmagent/tokens/"
}

// arcGroupHint says how to let this process read the Arc agent's key files.
func arcGroupHint() string {
	if runtime.GOOS == "windows" {
		return `add the account that runs this process to the agent's group (for the service: net localgroup "Hybrid agent extension applications" "NT SERVICE\orthanc-oauth" /add), then restart`
	}
	return "add the user that runs this process to the group himds (usermod -aG himds orthanc), then restart"
}

// maxArcKeySize limits the size of Arc's key file.
const maxArcKeySize = 4 << 10

// answerArcChallenge repeats request with the content of the key file that the Arc agent's
// challenge names. Only administrators and the agent's group can read that file.
func (m *ManagedIdentity) answerArcChallenge(ctx context.Context, request provider.Request, challenge string) (provider.Response, error) {
	name, err := m.service.parseArcChallenge(challenge)
	if err != nil {
		return provider.Response{}, localCredentialError(err, "the response did not come from "+arc+"", "run azcmagent show, and check that no other program uses the agent's port")
	}
	key, err := m.readFile(name, maxArcKeySize)
	if err != nil {
		return provider.Response{}, localCredentialError(err, "the Azure Arc agent's key file cannot be read", arcGroupHint())
	}
	request.Header.Set("Authorization", "Basic "+string(key))
	request.Secrets = []string{string(key)}
	return m.endpoint.Fetch(ctx, request)
}

var errIdentityUnconfirmed = errors.New("the Azure Arc agent does not confirm that the token belongs to the configured identity")

// verifyArcIdentity checks, as MSAL does, that the Arc agent's response names the requested
// identity. Older agents know only the system-assigned identity, and return its token for any
// request.
func (m *ManagedIdentity) verifyArcIdentity(body []byte) error {
	var identity struct {
		ClientID      string `json:"client_id"`
		ObjectID      string `json:"object_id"`
		ResourceID    string `json:"msi_res_id"`
		AltResourceID string `json:"mi_res_id"`
	}
	_ = json.Unmarshal(body, &identity) // the body was parsed before, and a field of another type is not an ID
	for _, id := range []string{identity.ClientID, identity.ObjectID, identity.ResourceID, identity.AltResourceID} {
		if strings.EqualFold(id, m.userAssignedID) {
			return nil
		}
	}
	return errIdentityUnconfirmed
}

// localCredentialError returns a credential error that applies only to this machine. No token has been
// requested, so the same error on a second machine is no sign of an outage.
func localCredentialError(err error, cause, fix string) *provider.Error {
	return (&provider.Error{Code: provider.CodeCredentials, Reach: provider.Unreachable, Err: err}).WithHint(hint.New(cause, fix))
}

// parseArcChallenge returns the name of the key file in a challenge. It accepts only files in the
// agent's key directory, because any process that listens on the agent's port could otherwise
// obtain the content of any file.
func (s identityService) parseArcChallenge(challenge string) (string, error) {
	scheme, realm, _ := strings.Cut(challenge, "realm=")
	name, inside := strings.CutPrefix(strings.Trim(realm, `"`), s.keyDir)
	if !strings.EqualFold(strings.TrimSpace(scheme), "basic") || !inside || strings.ContainsAny(name, `/\`) || path.Ext(name) != ".key" {
		return "", fmt.Errorf("the program at the Azure Arc agent's address asked for a file that is not a .key file in %s, so nothing was sent to it", s.keyDir)
	}
	return s.keyDir + name, nil
}
