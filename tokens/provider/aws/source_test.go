package aws_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/awstest"
	"orthanc-oauth/internal/testkit/wintext"
	"orthanc-oauth/tokens/provider"
	"orthanc-oauth/tokens/provider/aws"
)

const role = "arn:aws:iam::123456789012:role/orthanc"

// platformConfigs starts a fake AWS, and returns it with a configuration for each platform on which
// Orthanc may run.
func platformConfigs(t *testing.T) (cloud *awstest.Cloud, configs map[string]aws.Config) {
	cloud = &awstest.Cloud{Role: "orthanc", AgentToken: "agent-token-of-this-pod", Identity: "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJvcnRoYW5jIn0.signature"}
	s := httptest.NewServer(cloud)
	t.Cleanup(s.Close)
	identity, agentToken := writeTempFile(t, cloud.Identity+"\n"), writeTempFile(t, cloud.AgentToken)
	// The agents' addresses are fixed, so every connection is redirected to the test server.
	agent := &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, s.Listener.Addr().String())
	}}
	env := func(pairs ...string) func(string) string {
		return func(name string) string {
			if i := slices.Index(pairs, name); i >= 0 {
				return pairs[i+1]
			}
			return ""
		}
	}
	return cloud, map[string]aws.Config{
		"ECS":  {Platform: true, Agent: agent, Getenv: env("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/v2/credentials/4a1b", "AWS_CONTAINER_AUTHORIZATION_TOKEN", cloud.AgentToken)},
		"EKS":  {Platform: true, Agent: agent, Getenv: env("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://169.254.170.23/v1/credentials", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", agentToken)},
		"EC2":  {Platform: true, Agent: agent, Getenv: env()},
		"STS":  {WebIdentityTokenFile: identity, RoleARN: role, STS: s.URL, Getenv: env()},
		"IRSA": {Platform: true, STS: s.URL, Getenv: env("AWS_WEB_IDENTITY_TOKEN_FILE", identity, "AWS_ROLE_ARN", role)},
	}
}

func writeTempFile(t *testing.T, content string) string {
	name := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func newSource(t *testing.T, cfg aws.Config) *aws.Source {
	t.Helper()
	s, err := aws.NewSource(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestSource_ObtainsASessionWhereverItRuns(t *testing.T) {
	cloud, configs := platformConfigs(t)
	for name, cfg := range configs {
		s := newSource(t, cfg)
		r, err := s.Fetch(t.Context())
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if r.Lifetime < 59*time.Minute || r.Lifetime > time.Hour || r.Assumed || r.Scheme != aws.Scheme || r.Sent.IsZero() {
			t.Errorf("%s: life %v, assumed %v, scheme %s, sent %v", name, r.Lifetime, r.Assumed, r.Scheme, r.Sent)
		}
		key, _, _ := strings.Cut(r.AccessToken.Reveal(), "\n")
		if _, ok := cloud.LookupSession(key); !ok {
			t.Errorf("%s: session %q was not issued by the fake AWS", name, key)
		}
		if err := s.Probe(t.Context()); err != nil {
			t.Errorf("%s: probe: %v", name, err)
		}
	}
}

func TestSource_InvalidResponsesAreErrors(t *testing.T) {
	faults := []struct {
		name  string
		fault http.HandlerFunc
		want  provider.Code
	}{
		{"throttled", awstest.Respond(429, ""), provider.CodeUnavailable},
		{"broken", awstest.Respond(500, ""), provider.CodeUnavailable},
		{"gone", awstest.Respond(404, "<html>404</html>"), provider.CodeAcquisition},
		{"page", awstest.Respond(200, "<html>Sign in</html>"), provider.CodeResponse},
		{"redirect", awstest.Respond(302, "http://127.0.0.1:1/"), provider.CodeResponse},
		{"empty", awstest.Respond(200, "{}"), provider.CodeResponse},
		{"endless", awstest.Respond(200, strings.Repeat(" ", 2<<20)), provider.CodeResponse},
		{"ended", awstest.Respond(200, `{"AccessKeyId":"A","SecretAccessKey":"B","Token":"C","Expiration":"2001-01-01T00:00:00Z"}`), provider.CodeResponse},
		{"line end", awstest.Respond(200, `{"AccessKeyId":"A\nB","SecretAccessKey":"B","Token":"C","Expiration":"2101-01-01T00:00:00Z"}`), provider.CodeResponse},
		{"failure", awstest.Respond(200, `{"Code":"AssumeRoleUnauthorizedAccess","Message":"EC2 cannot assume the role"}`), provider.CodeResponse},
	}
	cloud, configs := platformConfigs(t)
	for _, platform := range []string{"ECS", "EC2", "STS"} {
		s := newSource(t, configs[platform])
		for _, f := range faults {
			answers := []http.HandlerFunc{f.fault}
			if platform == "EC2" { // the session comes from the third request
				answers = []http.HandlerFunc{awstest.Respond(200, "proof"), awstest.Respond(200, "orthanc"), f.fault}
			}
			if platform == "EC2" && f.name == "ended" {
				continue // EC2 sessions are used past their expiration
			}
			cloud.QueueFaults(answers...)
			_, err := s.Fetch(t.Context())
			e, ok := errors.AsType[*provider.Error](err)
			if !ok || e.Code != f.want || e.Hint == "" {
				t.Errorf("%s, %s: %v; hint %q; want %s", platform, f.name, err, e.Hint, f.want)
			}
			for _, secret := range []string{cloud.AgentToken, cloud.Identity} {
				if strings.Contains(fmt.Sprintf("%+v %s", e, e.Words.Body), secret) {
					t.Errorf("%s, %s: error holds a secret: %+v", platform, f.name, e)
				}
			}
		}
	}
}

// aws-sdk-go-v2 (credentials/ec2rolecreds, HandleFailToRefresh) and botocore (utils.py,
// _evaluate_expiration) also keep using a session that EC2 does not renew.
func TestSource_EC2SessionsAreUsedPastTheirExpiration(t *testing.T) {
	cloud, configs := platformConfigs(t)
	s := newSource(t, configs["EC2"])
	for life, wants := range map[time.Duration]bool{time.Hour: false, time.Minute: true, -time.Hour: true} {
		cloud.Lifetime = life
		r, err := s.Fetch(t.Context())
		if err != nil || life <= time.Minute && r.Lifetime != 5*time.Minute {
			t.Fatalf("ends in %v: life %v, %v", life, r.Lifetime, err)
		}
		for _, fault := range []http.HandlerFunc{awstest.Respond(500, ""), awstest.Respond(429, ""), func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }} {
			cloud.QueueFaults(fault)
			again, err := s.Fetch(t.Context())
			if goesOn := err == nil; goesOn != wants || goesOn && (again.AccessToken.Reveal() != r.AccessToken.Reveal() || again.Lifetime != 5*time.Minute) {
				t.Errorf("ends in %v, and EC2 fails: life %v, %v", life, again.Lifetime, err)
			}
		}
		cloud.QueueFaults(awstest.Respond(200, "proof"), awstest.Respond(404, ""))
		if _, err := s.Fetch(t.Context()); err == nil {
			t.Errorf("expires in %v, and the instance has lost its role: the session is still used", life)
		}
	}
}

func TestSource_EC2IsSilentToAContainer(t *testing.T) {
	cloud, configs := platformConfigs(t)
	cloud.QueueFaults(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	_, err := newSource(t, configs["EC2"]).Fetch(t.Context())
	if e, ok := errors.AsType[*provider.Error](err); !ok || !strings.Contains(e.Hint, "hop limit") || !strings.Contains(e.Hint, "service account a role") {
		t.Errorf("%v; hint %q", err, e.Hint)
	}
}

func TestSource_STSSaysWhatIsWrong(t *testing.T) {
	cloud, configs := platformConfigs(t)
	cfg := configs["STS"]
	cfg.WebIdentityTokenFile = writeTempFile(t, "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJvdGhlciJ9.signature")
	_, err := newSource(t, cfg).Fetch(t.Context())
	e, _ := errors.AsType[*provider.Error](err)
	if e == nil || e.Code != provider.CodeCredentials || !strings.Contains(e.Hint, "the service that issued the token under IAM > Identity providers") || !strings.Contains(err.Error(), "No OpenIDConnect provider found") {
		t.Errorf("%v; hint %q", err, e.Hint)
	}
	if strings.Contains(err.Error(), "signature") {
		t.Errorf("error repeats the token: %v", err)
	}
	cfg.WebIdentityTokenFile = writeTempFile(t, " \n")
	before := len(cloud.Calls())
	if _, err := newSource(t, cfg).Fetch(t.Context()); err == nil || !strings.Contains(err.Error(), "contains no token") || len(cloud.Calls()) != before {
		t.Errorf("empty token file: %v after %d requests", err, len(cloud.Calls())-before)
	}
}

func TestSource_ErrorsCarryHints(t *testing.T) {
	cloud, configs := platformConfigs(t)
	refusingTransport := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}}
	for _, c := range []struct {
		platform string
		fault    http.HandlerFunc // if nil, the connection is refused
		code     provider.Code
		hint     string
		cause    string // expected in the error text, which is logged
	}{
		{"EKS", nil, provider.CodeConnection, "eks-pod-identity-agent", "connection refused"},
		{"EKS", awstest.Respond(400, "(AccessDeniedException): Unauthorized Exception! EKS does not have permissions to assume the associated role."), provider.CodeAcquisition, "pod identity association", "permissions to assume the associated role"},
		{"ECS", awstest.Respond(400, `{"code":"InvalidIdInRequest","message":"CredentialsV2Request: ID not found","HTTPErrorCode":400}`), provider.CodeAcquisition, "role of the ECS task", "ID not found"},
		{"STS", cloud.Refuse("Throttling", "Rate exceeded"), provider.CodeUnavailable, "is throttling", "Rate exceeded"},
		{"STS", cloud.Refuse("ValidationError", "Request ARN is invalid"), provider.CodeCredentials, "correct the value named", "Request ARN is invalid"},
		{"STS", cloud.Refuse("AccessDenied", "Not authorized to perform sts:AssumeRoleWithWebIdentity"), provider.CodeScope, "trust policy", "Not authorized"},
		{"STS", cloud.Refuse("IDPRejectedClaim", "The claim was revoked"), provider.CodeCredentials, "rejected by the service that issued it", "claim was revoked"},
		{"STS", cloud.Refuse("PackedPolicyTooLarge", "Too large"), provider.CodeAcquisition, "refused the request", "Too large"},
	} {
		cfg := configs[c.platform]
		if c.fault == nil {
			cfg.Agent = refusingTransport
		} else {
			cloud.QueueFaults(c.fault)
		}
		_, err := newSource(t, cfg).Fetch(t.Context())
		e, ok := errors.AsType[*provider.Error](err)
		if !ok || e.Code != c.code || !strings.Contains(e.Hint, c.hint) || !strings.Contains(e.Error(), c.cause) {
			t.Errorf("%s: %v; hint %q; want %+v", c.platform, err, e.Hint, c)
		}
	}
}

// The retryable codes are those of aws-sdk-go-v2 (service/sts/api_client.go, credentials/stscreds).
func TestSource_TransientSTSErrorsAreRetryable(t *testing.T) {
	cloud, configs := platformConfigs(t)
	for _, cloud.XML = range []bool{false, true} {
		for code, want := range map[string]struct {
			retryable  bool
			retryAfter time.Duration
		}{
			"IDPCommunicationError": {true, 0}, "InvalidIdentityToken": {true, 30 * time.Second}, "ExpiredTokenException": {false, 30 * time.Second},
		} {
			cloud.QueueFaults(cloud.Refuse(code, "Couldn't verify the token"))
			_, err := newSource(t, configs["STS"]).Fetch(t.Context())
			if e, ok := errors.AsType[*provider.Error](err); !ok || e.Retryable != want.retryable || e.RetryAfter != want.retryAfter || e.Words.Code != code {
				t.Errorf("%s, XML %v: %+v", code, cloud.XML, err)
			}
		}
		if _, err := newSource(t, configs["STS"]).Fetch(t.Context()); err != nil {
			t.Errorf("XML %v: %v", cloud.XML, err)
		}
	}
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// The domains are those of aws-sdk-go-v2 (internal/endpoints/awsrulesfn/partitions.json).
func TestSource_STSEndpointFollowsTheRegion(t *testing.T) {
	_, configs := platformConfigs(t)
	for region, want := range map[string]string{
		"eu-west-1": "sts.eu-west-1.amazonaws.com", "us-gov-west-1": "sts.us-gov-west-1.amazonaws.com",
		"cn-north-1": "sts.cn-north-1.amazonaws.com.cn", "eusc-de-east-1": "sts.eusc-de-east-1.amazonaws.eu",
	} {
		cfg, requestedHost := configs["STS"], ""
		cfg.STS, cfg.Region = "", region
		cfg.Transport = roundTripFunc(func(r *http.Request) (*http.Response, error) { // sends nothing
			requestedHost = r.URL.Host
			return nil, errors.New("not sent")
		})
		if _, err := newSource(t, cfg).Fetch(t.Context()); err == nil || requestedHost != want {
			t.Errorf("%s: asked %q, %v", region, requestedHost, err)
		}
	}
}

func TestSource_RoleOfAnotherAccountIsAnError(t *testing.T) {
	_, configs := platformConfigs(t)
	for _, platform := range []string{"ECS", "EC2", "EKS"} {
		cfg := configs[platform]
		cfg.RoleARN = "arn:aws:iam::999999999999:role/123456789012/orthanc"
		if _, err := newSource(t, cfg).Fetch(t.Context()); err == nil || !strings.Contains(err.Error(), "RoleArn differs from") {
			t.Errorf("%s: %v", platform, err)
		}
	}
	cfg := configs["EKS"]
	cfg.RoleARN = role // the EKS agent cannot confirm the role
	if s := newSource(t, cfg); s.Principal() != "" {
		t.Errorf("EKS sessions may be shared as those of %q", s.Principal())
	} else if _, err := s.Fetch(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestSource_ConfiguredRoleMustMatchTheMachine(t *testing.T) {
	_, configs := platformConfigs(t)
	for _, platform := range []string{"ECS", "EC2"} {
		cfg := configs[platform]
		if s := newSource(t, cfg); s.Principal() != "" {
			t.Errorf("%s: the principal is %q, want none because it depends on the machine", platform, s.Principal())
		}
		cfg.RoleARN = role
		s := newSource(t, cfg)
		if _, err := s.Fetch(t.Context()); err != nil || s.Principal() != role {
			t.Errorf("%s: principal %q, %v", platform, s.Principal(), err)
		}
		cfg.RoleARN = role + "-admin"
		if _, err := newSource(t, cfg).Fetch(t.Context()); err == nil || !strings.Contains(err.Error(), "RoleArn differs from") {
			t.Errorf("%s: another role than configured: %v", platform, err)
		}
	}
}

func TestSource_WarnsOnceThatTheRoleOfAProfileIsIgnored(t *testing.T) {
	const keys = "aws_access_key_id = AKIAKEY\naws_secret_access_key = canary\n"
	const role = "role_arn = arn:aws:iam::123456789012:role/pacs\n"
	files := map[string]string{
		"AWS_SHARED_CREDENTIALS_FILE": writeTempFile(t, "[plain]\n"+keys+"[together]\n"+keys+role+"[apart]\n"+keys),
		"AWS_CONFIG_FILE":             writeTempFile(t, "[profile apart]\n"+role),
	}
	for profile, want := range map[string]int{"plain": 0, "together": 1, "apart": 1} {
		var log strings.Builder
		source := newSource(t, aws.Config{Profile: profile, Getenv: func(name string) string { return files[name] }, Log: slog.New(slog.NewTextHandler(&log, nil))})
		for range 2 {
			if r, err := source.Fetch(t.Context()); err != nil || r.AccessToken.Reveal() != "AKIAKEY\ncanary\n" {
				t.Errorf("%s: the keys are not used: %v", profile, err)
			}
		}
		if strings.Count(log.String(), "role_arn") != want || strings.Contains(log.String(), "canary") {
			t.Errorf("%s: want %d warnings, got %q", profile, want, log.String())
		}
	}
}

func TestSource_Profile(t *testing.T) {
	content := "\ufeff[default]\naws_access_key_id=AKIADEFAULT\naws_secret_access_key=one\n# comment = x\n\n" +
		"[ orthanc ]\r\naws_access_key_id = AKIAORTHANC\r\naws_secret_access_key = a=b/c+d\r\n" +
		"[profile sso]\nsso_session = hospital\n[half]\naws_access_key_id = AKIAHALF\n"
	name := writeTempFile(t, content)
	for profile, want := range map[string]string{
		"default": "AKIADEFAULT\none\n", "orthanc": "AKIAORTHANC\na=b/c+d\n",
		"sso": "uses sso_session instead of access keys", "half": "is missing", "other": "the profile does not exist",
	} {
		r, err := newSource(t, aws.Config{Profile: profile, ProfileFile: name}).Fetch(t.Context())
		if got := r.AccessToken.Reveal(); got != want && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %q, %v; want %q", profile, got, err, want)
		}
	}
	// AWS's tools read both files, and aws-sdk-go-v2 strips comments and quotes
	// (internal/ini/strings.go).
	both := map[string]string{"AWS_SHARED_CREDENTIALS_FILE": name, "AWS_CONFIG_FILE": writeTempFile(t, `[default]
aws_access_key_id = AKIANOT
aws_secret_access_key = this
[profile pacs] # the archive's
aws_access_key_id = AKIAPACS	; of 2026
aws_secret_access_key = "a#b" # kept in the safe
[profile sso]
aws_access_key_id = AKIASSO
aws_secret_access_key = two`)}
	for profile, want := range map[string]string{"default": "AKIADEFAULT\none\n", "pacs": "AKIAPACS\na#b\n", "sso": "AKIASSO\ntwo\n"} {
		r, err := newSource(t, aws.Config{Profile: profile, Getenv: func(name string) string { return both[name] }}).Fetch(t.Context())
		if got := r.AccessToken.Reveal(); got != want {
			t.Errorf("%s of two files: %q, %v; want %q", profile, got, err, want)
		}
	}
	if _, err := newSource(t, aws.Config{Profile: "p", ProfileFile: t.TempDir()}).Fetch(t.Context()); err == nil {
		t.Error("a directory was accepted as a file")
	}
}

func TestNewSource_SaysWhatIsWrong(t *testing.T) {
	secret := provider.NewSecret("secret")
	none := func(string) string { return "" }
	for want, cfg := range map[string]aws.Config{
		"exactly one of":        {},
		"set exactly one":       {AccessKeyID: "AKIA", SecretAccessKey: secret, Platform: true},
		"is missing":            {AccessKeyID: "AKIA"},
		"requires SessionToken": {AccessKeyID: "ASIA", SecretAccessKey: secret},
		"requires RoleArn":      {WebIdentityTokenFile: "f", Region: "eu-west-1"},
		"requires Region":       {WebIdentityTokenFile: "f", RoleARN: role},
		"not the ARN of a role": {Platform: true, RoleARN: "orthanc"},
		"turns it off": {Platform: true, Getenv: func(name string) string {
			return map[string]string{"AWS_EC2_METADATA_DISABLED": "true"}[name]
		}},
		"over plain http": {Platform: true, Getenv: func(name string) string {
			return map[string]string{"AWS_CONTAINER_CREDENTIALS_FULL_URI": "http://169.254.170.99/"}[name]
		}},
	} {
		if cfg.Getenv == nil {
			cfg.Getenv = none
		}
		if _, err := aws.NewSource(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestSource_ReadsFilesSavedOnWindows(t *testing.T) {
	wintext.ForEachEncoding(t, func(t *testing.T, encode wintext.Encoder) {
		_, configs := platformConfigs(t)
		encode.Rewrite(t, configs["STS"].WebIdentityTokenFile)
		if _, err := newSource(t, configs["STS"]).Fetch(t.Context()); err != nil {
			t.Errorf("web identity: %v", err)
		}
		file := writeTempFile(t, encode("[default]\naws_access_key_id = AKIA\naws_secret_access_key = one\n"))
		r, err := newSource(t, aws.Config{Profile: "default", ProfileFile: file}).Fetch(t.Context())
		if got := r.AccessToken.Reveal(); got != "AKIA\none\n" {
			t.Errorf("profile: %q, %v", got, err)
		}
	})
}
