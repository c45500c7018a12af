package aws

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"html"
	"net/url"
	"regexp"
	"strings"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens/provider"
)

var roleARNPattern = regexp.MustCompile(`^arn:aws[a-z-]*:iam::[0-9]{12}:role/[A-Za-z0-9+=,.@_/-]+$`)

// newWebIdentitySource returns a Source that exchanges another identity provider's token for a
// session at STS.
func newWebIdentitySource(cfg Config) (*Source, error) {
	if cfg.RoleARN == "" {
		return nil, errors.New("WebIdentityTokenFile requires RoleArn, the role to assume")
	}
	if cfg.STS == "" && !regionPattern.MatchString(cfg.Region) {
		return nil, errors.New("WebIdentityTokenFile requires Region, which selects the STS endpoint")
	}
	e, err := provider.NewEndpoint(provider.EndpointConfig{
		URL: cmp.Or(cfg.STS, "https://sts."+cfg.Region+"."+domainOf(cfg.Region)+"/"), Transport: cfg.Transport,
	})
	if err != nil {
		return nil, err
	}
	return &Source{kind: "web identity", principal: cfg.RoleARN, probe: e.Probe, fetch: func(ctx context.Context) (provider.Response, error) {
		token, err := cfg.readTokenFile(cfg.WebIdentityTokenFile, "WebIdentityTokenFile")
		if err != nil {
			return provider.Response{}, err
		}
		a, err := e.Ask(ctx, provider.Request{Secrets: []string{token}, Form: url.Values{
			"Action": {"AssumeRoleWithWebIdentity"}, "Version": {"2011-06-15"},
			"RoleArn": {cfg.RoleARN}, "RoleSessionName": {"orthanc-oauth"}, "WebIdentityToken": {token},
		}})
		if err != nil {
			return provider.Response{}, explainSTSError(err)
		}
		a.Body = extractSTSCredentials(a.Body)
		r, _, err := parseSessionResponse(a, 0)
		return r, err
	}}, nil
}

// domainOf returns the DNS domain of the AWS services in a region.
func domainOf(region string) string {
	partition, _, _ := strings.Cut(region, "-")
	return cmp.Or(map[string]string{"cn": "amazonaws.com.cn", "eusc": "amazonaws.eu"}[partition], "amazonaws.com")
}

var xmlFieldPattern = regexp.MustCompile(`<(AccessKeyId|SecretAccessKey|SessionToken|Expiration)>\s*([^<]*?)\s*</`)

// extractSTSCredentials returns the credentials in an STS response, as JSON. STS responds in JSON
// if asked to, but compatible services may respond only in XML.
func extractSTSCredentials(body []byte) []byte {
	if fields := xmlFieldPattern.FindAllSubmatch(body, -1); fields != nil {
		found := map[string]string{}
		for _, f := range fields {
			found[string(f[1])] = html.UnescapeString(string(f[2]))
		}
		body, _ = json.Marshal(found) // strings always encode
		return body
	}
	var envelope struct {
		Response struct {
			Result struct{ Credentials json.RawMessage } `json:"AssumeRoleWithWebIdentityResult"`
		} `json:"AssumeRoleWithWebIdentityResponse"`
	}
	_ = json.Unmarshal(body, &envelope) // any other body has no credentials
	return envelope.Response.Result.Credentials
}

// explainSTSError maps an STS error code to an error code and a hint for the operator, and decides
// whether a retry may help.
func explainSTSError(err error) error {
	e, ok := errors.AsType[*provider.Error](err)
	if !ok {
		return err
	}
	known, isKnown := map[string]struct {
		code      provider.Code
		retryable bool
		hint      hint.Hint
	}{
		"AccessDenied":          {provider.CodeScope, false, hint.New("the trust policy of RoleArn does not allow this identity", "compare the policy's provider, aud and sub with the claims of the token")},
		"InvalidIdentityToken":  {provider.CodeCredentials, true, hint.New("AWS does not accept the token in WebIdentityTokenFile", "add the service that issued the token under IAM > Identity providers, and allow the token's audience there")},
		"IDPRejectedClaim":      {provider.CodeCredentials, false, hint.New("the token in WebIdentityTokenFile was rejected by the service that issued it", "check that the program that writes the file renews the token")},
		"ExpiredToken":          {provider.CodeCredentials, false, hint.New("the token in WebIdentityTokenFile has expired", "check that the program that writes the file renews the token")},
		"IDPCommunicationError": {provider.CodeUnavailable, true, hint.New("AWS cannot reach the service that issued the token in WebIdentityTokenFile", "make that service's public keys reachable from the internet")},
		"Throttling":            {provider.CodeUnavailable, false, hint.New("AWS STS is throttling this account's requests", hint.Retry)},
		"ValidationError":       {provider.CodeCredentials, false, hint.New("AWS STS reports that RoleArn or the token in WebIdentityTokenFile is invalid", "correct the value named in its error message")},
		"RegionDisabled":        {provider.CodeScope, false, hint.New("AWS STS is disabled for Region in this account", "enable it under IAM > Account settings")},
	}[strings.TrimSuffix(e.Words.Code, "Exception")]
	switch {
	case isKnown:
		e.Code, e.Reach, e.Retryable = known.code, provider.Answered, known.retryable
		e.WithHint(known.hint)
		if e.RetryAfter = max(e.RetryAfter, configErrorRetryAfter); known.retryable && known.code == provider.CodeUnavailable {
			e.RetryAfter = 0
		}
	case e.Words.Code != "" && e.Status < 500:
		e.WithHint(hint.New("AWS STS refused the request for credentials", "see its error message for the reason"))
	case e.Hint == "" || hint.Of(e).Has(hint.Endpoint): // an AWS configuration has no such setting
		e.WithHint(hint.New("AWS STS does not respond at this address", "check Region, DNS, firewalls and HttpProxy"))
	}
	return e
}
