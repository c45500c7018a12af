package aws

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"strings"

	"orthanc-oauth/tokens/provider"
)

// Config selects the source of sessions. Set exactly one of AccessKeyID, Profile,
// WebIdentityTokenFile and Platform. There is no fallback chain, because the first source that
// responds might belong to an unintended principal.
type Config struct {
	AccessKeyID     string
	SecretAccessKey provider.Secret
	SessionToken    provider.Secret // for temporary keys, which are not renewed

	Profile     string // its keys are reread regularly, because tools rotate them
	ProfileFile string // if empty, the files that AWS's tools use

	WebIdentityTokenFile string // read for each session; needs RoleARN and Region
	Platform             bool   // use the credentials that ECS, EKS or EC2 provides

	// RoleARN is the role to assume with a web identity. With Platform, it names the role that the
	// session must belong to, which allows a fleet to share the session.
	RoleARN string
	Region  string // selects the STS endpoint

	// ReadFile reads the token and profile files, for each session. If it is nil, the files are
	// read directly.
	ReadFile  func(name string, limit int64) ([]byte, error)
	Getenv    func(string) string // reads the platform's environment variables; os.Getenv if nil
	STS       string              // overrides the region's STS endpoint
	Transport http.RoundTripper   // for requests to STS; see provider.Config
	Agent     *http.Transport     // for requests to the machine's credential service; never uses a proxy
	Log       *slog.Logger        // gets a warning if the role of a profile is ignored; may be nil
}

// String implements fmt.Stringer.
func (c Config) String() string { return "source of AWS sessions" }

// Format implements fmt.Formatter for every verb.
func (c Config) Format(f fmt.State, _ rune) {
	io.WriteString(f, c.String()) //nolint:errcheck // fmt.State reports no errors
}

// LogValue implements slog.LogValuer.
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }

// NewSource validates cfg and returns a Source. It sends no request and reads no file.
func NewSource(cfg Config) (*Source, error) {
	if cfg.Getenv == nil {
		cfg.Getenv = os.Getenv
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	if cfg.ReadFile == nil {
		cfg.ReadFile = readFile
	}
	if cfg.RoleARN != "" && !roleARNPattern.MatchString(cfg.RoleARN) {
		return nil, errors.New("RoleArn is not the ARN of a role, such as arn:aws:iam::123456789012:role/orthanc")
	}
	sources := map[bool]int{}
	for _, isSet := range []bool{cfg.AccessKeyID != "", cfg.Profile != "", cfg.WebIdentityTokenFile != "", cfg.Platform} {
		sources[isSet]++
	}
	switch {
	case sources[true] != 1:
		return nil, errors.New("set exactly one of AccessKeyId, Profile, WebIdentityTokenFile and UseInstanceProfile")
	case cfg.AccessKeyID != "":
		return newStaticSource(cfg)
	case cfg.Profile != "":
		return newProfileSource(cfg)
	case cfg.WebIdentityTokenFile != "":
		return newWebIdentitySource(cfg)
	}
	return newPlatformSource(cfg)
}

// newPlatformSource detects the platform from its environment variables. A plain EC2 instance sets
// none.
func newPlatformSource(cfg Config) (*Source, error) {
	if file := cfg.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE"); file != "" {
		role := cfg.Getenv("AWS_ROLE_ARN")
		if cfg.RoleARN != "" && cfg.RoleARN != role {
			return nil, fmt.Errorf("RoleArn differs from this pod's role, which is %s; correct RoleArn, or remove it", role)
		}
		cfg.WebIdentityTokenFile, cfg.RoleARN = file, role
		cfg.Region = cmp.Or(cfg.Region, cfg.Getenv("AWS_REGION"))
		return newWebIdentitySource(cfg)
	}
	if relative := cfg.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"); relative != "" {
		return newContainerSource(cfg, "http://169.254.170.2"+relative, cfg.RoleARN)
	}
	if IsPod(cfg.Getenv) {
		return newContainerSource(cfg, cfg.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI"), "")
	}
	return newInstanceSource(cfg)
}

// IsPod reports whether the platform is EKS Pod Identity. Its agent does not name the role of a
// session, so these sessions must not be shared with other instances.
func IsPod(getenv func(string) string) bool {
	return getenv("AWS_WEB_IDENTITY_TOKEN_FILE")+getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") == "" && getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI") != ""
}

// newStaticSource returns a Source for the keys in the configuration.
func newStaticSource(cfg Config) (*Source, error) {
	s := awsSession{accessKey: cfg.AccessKeyID, secret: cfg.SecretAccessKey.Reveal(), token: cfg.SessionToken.Reveal()}
	if err := s.validate(); err != nil {
		return nil, err
	}
	if strings.HasPrefix(s.accessKey, "ASIA") && s.token == "" {
		return nil, errors.New("AccessKeyId is a temporary key, which also requires SessionToken; permanent keys begin with AKIA")
	}
	return &Source{kind: "static keys", principal: s.accessKey, fetch: func(context.Context) (provider.Response, error) {
		return sessionResponse(s, provider.MaxLifetime, false), nil
	}}, nil
}
