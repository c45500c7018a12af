package behaviour

import (
	"net/http"
	"time"

	"orthanc-oauth/internal/testkit/idptest"
)

const (
	smartServer = withKey + `, "TokenEndpoint": null, "FhirBase": "http://{provider}/r4", "Scope": "system/ImagingStudy.read"`

	// longSilence exceeds a time limit of one second even if the machine stalls.
	longSilence = 4 * time.Second
)

// upgradeScenarios cover the points that the changelog asks operators to check. The scenario tables
// for proxies, clouds and the plugin contain further cases of this kind.
var upgradeScenarios = []scenario{
	{
		name:   "SMART: a strict server gets RS384 and the key's thumbprint",
		server: smartServer,
		files:  keyFiles,
		setUp:  providerKnowsKey(idptest.SMART),
		steps:  []step{query},
		want:   []string{succeeds, "assertion header alg=RS384", "assertion header kid="},
	},
	{
		name:   "SMART: a server that knows the key by its own name gets RS256 and no kid",
		server: smartServer,
		files:  keyFiles,
		setUp:  providerKnowsKey(0, "named by the server"),
		steps:  []step{query},
		want:   []string{succeeds, "assertion header alg=RS256"},
	},
	{
		name:   "SMART: KeyId names the key",
		server: smartServer + `, "KeyId": "key-1"`,
		files:  keyFiles,
		setUp:  providerKnowsKey(0, "key-1"),
		steps:  []step{query},
		want:   []string{succeeds, "assertion header kid=key-1"},
	},
	{
		name:   "AD FS gets RS256",
		server: withKey + `, "TokenEndpoint": "http://{provider}/adfs/oauth2/token", "AssertionCertificateFile": "{dir}/certificate.pem"`,
		files:  keyFiles,
		setUp:  providerKnowsKey(idptest.ADFS),
		steps:  []step{query},
		want:   []string{succeeds, "assertion header alg=RS256"},
	},
	gatewayHeaderScenario("api-key"),
	gatewayHeaderScenario("CF-Access-Client-Id"),
	gatewayHeaderScenario("CF-Access-Client-Secret"),
	gatewayHeaderScenario("Remote-AET"),
	{
		name:  "a gateway header that the configuration names as a user's token is dropped",
		root:  `"Authorization": {"TokenHttpHeaders": ["api-key"], "TokenGetArguments": ["session"]}`,
		steps: []step{request("GET /pacs/studies?session=of-a-user&limit=1", "", "api-key: of-a-user")},
		want:  []string{succeeds, "archive received GET /dicom-web/studies?limit=1"},
		never: []string{"of-a-user"},
	},
	{
		name: "headers that identify a caller are dropped",
		steps: []step{request("GET /pacs/studies", "", "Cookie: of-a-user", "X-Remote-User: of-a-user", "Remote-User: of-a-user",
			"Cf-Access-Jwt-Assertion: of-a-user", "X-Auth-Request-Email: of-a-user", "Token: of-a-user")},
		want:  []string{succeeds},
		never: []string{"of-a-user"},
	},
	{
		name:   "a small Timeout does not end a sidecar's transfer",
		server: `"Timeout": 1`,
		setUp:  archiveRespondsAfter(longSilence),
		steps:  []step{upload(512)},
		want:   []string{succeeds},
	},
	{
		name:    "Proxy.TimeoutSeconds ends a sidecar's silent transfer",
		section: `"Proxy": {"TimeoutSeconds": 1}`,
		setUp:   archiveRespondsAfter(waitTimeout / 2),
		steps:   []step{upload(512)},
		timed:   true,
		want:    []string{"step 1: status 504"},
	},
	{
		name:    "Proxy.TimeoutSeconds does not limit a sidecar's total time",
		section: `"Proxy": {"TimeoutSeconds": 4}`,
		setUp:   archiveTrickles(5 * time.Second),
		steps:   []step{query},
		want:    []string{succeeds},
	},
	{
		name:    "Timeout lengthens a sidecar's limit on silence",
		section: `"Proxy": {"TimeoutSeconds": 1}`,
		server:  `"Timeout": 60`,
		setUp:   archiveRespondsAfter(2 * time.Second),
		steps:   []step{upload(512)},
		want:    []string{succeeds},
	},
	{
		name:    "ReplayBytes 0 switches repeated uploads off",
		section: `"Proxy": {"ReplayBytes": 0}`,
		steps:   []step{query, revokeGrantedTokens, upload(512)},
		want:    []string{"step 3: status 502"},
	},
	{
		name:  "doctor, test and status report failing uploads although queries work",
		setUp: archiveRefusesUploads(http.StatusInsufficientStorage),
		steps: []step{upload(512), query, adminCall("GET status", "status", "sending.state"), instanceCommand("test pacs"), instanceCommand("doctor"), instanceCommand("servers --fail")},
		want:  []string{`sending.state = "no"`, "step 4: exit code 1", "step 5: exit code 1", "step 6: exit code 1"},
	},
	{
		name:  "uploads that are rejected for their content change the status only after three in a row",
		setUp: archiveRefusesUploads(http.StatusConflict),
		steps: []step{upload(512), adminCall("GET status", "status", "sending.state"), upload(512), upload(512), adminCall("GET status", "status", "sending.state")},
		want:  []string{`step 2: field status = "healthy"`, `step 5: field status = "degraded"`, `step 5: field sending.state = "no"`},
		never: []string{`step 2: field sending.state = "no"`},
	},
	{
		name:  "an archive that rejects every token makes the instance degraded",
		setUp: archiveResponds(http.StatusUnauthorized, ""),
		steps: []step{query, adminCall("GET status", "status", "sending.state")},
		want:  []string{"step 1: status 502", `field status = "degraded"`, `sending.state = "unknown"`},
		timed: true,
	},
	{
		name:  "a POST that is no upload is not repeated for a busy archive",
		setUp: archiveRespondsFirst(http.StatusServiceUnavailable, "Retry-After: 1"),
		steps: []step{request("POST /pacs/studies/1.2/export", "{}", "Content-Type: application/json")},
		want:  []string{"step 1: status 503", "archive requests: 1."},
	},
	{
		name:   "a sidecar and check --sidecar accept a quote in a variable",
		server: `"EndpointParams": {"site": "${SITE}"}`,
		env:    []string{`SITE=St. "Mary"`},
		steps:  []step{query, runCommand("check --sidecar config.json")},
		want:   []string{succeeds, `provider form site=St. "Mary"`, "step 2: exit code 0"},
	},
	{
		name:   "check without --sidecar rejects a quote in a variable, as Orthanc does",
		host:   commandsOnly,
		server: `"EndpointParams": {"site": "${SITE}"}`,
		env:    []string{`SITE=St. "Mary"`},
		steps:  []step{runCommand("check config.json")},
		want:   []string{"step 1: exit code 1", "SITE", "--sidecar"},
	},
}

// gatewayHeaderScenario is the scenario of a gateway in front of the archive that demands a header.
func gatewayHeaderScenario(name string) scenario {
	return scenario{
		name:  "the gateway header " + name + " passes through a sidecar",
		setUp: archiveRequiresHeader(name),
		steps: []step{request("GET /pacs/studies", "", name+": for the gateway")},
		want:  []string{succeeds},
	}
}
