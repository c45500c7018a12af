package bundle

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/domain/rules"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/tokens/provider"
)

// A remote server's error text could contain anything, and so could the response of another
// version's route.
func TestBundle_RedactsSecretsAndNames(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`proxyconnect http://canary:***@proxy:3128 failed`:       `proxyconnect http://[redacted]@proxy:3128 failed`,
		`{"Redis":{"Username":"canary"},"username":["canary"]}`:  "{\n  \"Redis\": {\n    \"Username\": \"[redacted]\"\n  },\n  \"username\": [\n    \"[redacted]\"\n  ]\n}\n",
		`{"request_id":"MUSTERMANN-ERIKA-1964"}`:                 "{\n  \"request_id\": \"[redacted]\"\n}\n",
		`{"study_id":"27f7126f-4f66fb14"}`:                       "{\n  \"study_id\": \"[redacted]\"\n}\n",
		`token eyJhbGciOiJub25lIn0.eyJhIjoiY2FuYXJ5In0.c2ln end`: `token [redacted] end`,
		`Authorization: Bearer canary-canary.canary`:             `Authorization: Bearer [redacted]`,
		`https://archive.example.com/a@b`:                        `https://archive.example.com/a@b`,
		"token endpoint: status 400: canary\nnext":               "token endpoint: status 400\nnext",
	} {
		if got := string(redactFile([]byte(text))); got != want {
			t.Errorf("%s\nbecame %s", text, got)
		}
	}
}

func TestBundle_HasNoValueOfARule(t *testing.T) {
	t.Parallel()
	set, err := rules.Texts{Match: []string{"PatientID=canary"}, Exclude: []string{"PatientName=canary=^x"}}.Parse()
	if err != nil {
		t.Fatal(err)
	}
	servers, _ := json.Marshal(diagnosis.ServerStatus{Rules: diagnosis.StatusOfRules(set, rules.Counts{}, false)})
	for _, file := range []string{string(servers), `{"Servers": [{"Match": ["PatientID=canary"], "Exclude": ["PatientName=canary"]}]}`} {
		if got := string(redactFile([]byte(file))); strings.Contains(got, "canary") || !strings.Contains(got, "PatientName=[redacted]") {
			t.Errorf("%s\nbecame %s", file, got)
		}
	}
}

func TestStripProviderText_KeepsOnlyKnownCodes(t *testing.T) {
	t.Parallel()
	const name = "jane.doe@hospital.example"
	for _, e := range []*provider.Error{
		{Code: provider.CodeCredentials, Status: 400, OAuthError: "invalid_client", Words: provider.Words{Code: "invalid_client", Description: "AADSTS50034: " + name + " does not exist"}},
		{Code: provider.CodeCredentials, Status: 401, Words: provider.Words{Code: name, Description: "no (AUTH-001) for " + name, TraceID: name}},
		{Code: provider.CodeResponse, Status: 200, Words: provider.Words{Description: name + "\n" + name}, Err: errors.New("odd " + name)},
		{Code: provider.CodeScope, Status: 403, Err: &provider.Error{Code: provider.CodeScope, Status: 403, Words: provider.Words{Challenge: name}}},
	} {
		text := fmt.Sprintf("server x: %v; do something", e)
		got := stripProviderText(text)
		if strings.Contains(got, "doe") || !strings.HasPrefix(got, fmt.Sprintf("server x: token endpoint: status %d", e.Status)) || !strings.HasSuffix(got, fmt.Sprintf(" (%s); do something", e.Code)) {
			t.Errorf("%s\nbecomes\n%s", text, got)
		}
		if cut := stripProviderText(text[:60]); strings.Contains(cut, "doe") || strings.Contains(cut, "jane") {
			t.Errorf("%s becomes %s", text[:60], cut)
		}
	}
	const want = "token endpoint: status 400: invalid_client, AADSTS50034 (AUTH-001)"
	if got := stripProviderText("token endpoint: status 400: invalid_client: AADSTS50034: no " + name + " (AUTH-001)"); got != want || stripProviderText(got) != want {
		t.Errorf("%s, and then %s", got, stripProviderText(got))
	}
	if got := stripProviderText("token endpoint: status 200: (trace " + name + "): body is not a JSON object (TOK-005)"); got != "token endpoint: status 200: body is not a JSON object (TOK-005)" {
		t.Error(got)
	}
	for _, same := range []string{"token endpoint: dial tcp 192.0.2.1:443: connection refused (NET-002)", "token endpoint: status 503 (AUTH-003)", "any other text (of ours)"} {
		if got := stripProviderText(same); got != same {
			t.Errorf("%s becomes %s", same, got)
		}
	}
}

func TestBundle_OmitsTheArchivesErrorText(t *testing.T) {
	t.Parallel()
	listed, err := json.Marshal([]transfers.Failure{{Cause: "the archive's storage is full", ArchiveText: "no room for Erika Mustermann"}})
	if err != nil {
		t.Fatal(err)
	}
	if got := string(redactFile(listed)); strings.Contains(got, "Mustermann") || !strings.Contains(got, "storage is full") {
		t.Error(got)
	}
}
