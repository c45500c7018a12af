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

// Config says where sessions come from. Exactly one of AccessKeyID, Profile,
// WebIdentityTokenFile and Platform is set: nothing is tried in turn, as what answers
// first need not be who was meant.
type Config struct {
	AccessKeyID     string
	SecretAccessKey provider.Secret
	SessionToken    provider.Secret // of keys that end; they are not renewed

	Profile     string // its keys are read again and again, as tools replace them
	ProfileFile string // the file that AWS's tools use when empty

	WebIdentityTokenFile string // read for each session; needs RoleARN and Region
	Platform             bool   // what ECS, EKS or EC2 gives to what runs there

	// RoleARN is the role to take on by web identity. Elsewhere it names who the session
	// has to be of, so that a fleet may share it.
	RoleARN string
	Region  string // of STS

	// ReadFile reads these files at each session; a plain read when nil.
	ReadFile  func(name string, limit int64) ([]byte, error)
	Getenv    func(string) string // where the platform says what it gives; os.Getenv when nil
	STS       string              // endpoint, where it is not the region's
	Transport http.RoundTripper   // to STS; as in provider.Config
	Agent     *http.Transport     // to what the machine offers; never by way of a proxy
}

// String implements fmt.Stringer.
func (c Config) String() string { return "source of AWS sessions" }

// Format implements fmt.Formatter for every verb.
func (c Config) Format(f fmt.State, _ rune) {
	io.WriteString(f, c.String()) //nolint:errcheck // fmt.State reports no errors
}

// LogValue implements slog.LogValuer.
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }

// NewSource validates cfg. It sends nothing, and reads no file.
func NewSource(cfg Config) (*Source, error) {
	if cfg.Getenv == nil {
		cfg.Getenv = os.Getenv
	}
	if cfg.ReadFile == nil {
		cfg.ReadFile = readFile
	}
	if cfg.RoleARN != "" && !roleARNPattern.MatchString(cfg.RoleARN) {
		return nil, errors.New("RoleArn is not that of a role, as arn:aws:iam::123456789012:role/orthanc is")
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

// newPlatformSource does as the platform says: each sets variables of its own, and a virtual
// machine none.
func newPlatformSource(cfg Config) (*Source, error) {
	if file := cfg.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE"); file != "" {
		role := cfg.Getenv("AWS_ROLE_ARN")
		if cfg.RoleARN != "" && cfg.RoleARN != role {
			return nil, fmt.Errorf("RoleArn is not the role of this pod, which is %s", role)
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

// IsPod reports whether the platform is EKS Pod Identity, which does not say of which role its
// sessions are. So nobody else may have them.
func IsPod(getenv func(string) string) bool {
	return getenv("AWS_WEB_IDENTITY_TOKEN_FILE")+getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") == "" && getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI") != ""
}

// newStaticSource is for keys from the configuration.
func newStaticSource(cfg Config) (*Source, error) {
	s := awsSession{accessKey: cfg.AccessKeyID, secret: cfg.SecretAccessKey.Reveal(), token: cfg.SessionToken.Reveal()}
	if err := s.validate(); err != nil {
		return nil, err
	}
	if strings.HasPrefix(s.accessKey, "ASIA") && s.token == "" {
		return nil, errors.New("AccessKeyId is that of a session, which needs its SessionToken; keys that last begin with AKIA")
	}
	return &Source{kind: "static keys", principal: s.accessKey, fetch: func(context.Context) (provider.Response, error) {
		return sessionResponse(s, provider.MaxLifetime, false), nil
	}}, nil
}
