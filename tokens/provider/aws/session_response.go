package aws

import (
	"encoding/json"
	"errors"
	"regexp"
	"strings"
	"time"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens/provider"
)

// sessionDocument is the JSON in which EC2, ECS, EKS and STS return a session.
type sessionDocument struct {
	Code            string // EC2 only; anything but "Success" is a failure
	AccessKeyID     string `json:"AccessKeyId"`
	SecretAccessKey string
	Token           string
	SessionToken    string          // STS's name for Token
	Expiration      json.RawMessage // RFC 3339, or seconds since 1970

	RoleArn            string // ECS only
	AccountID          string `json:"AccountId"` // EKS only
	InstanceProfileArn string // EC2 only, in the separate "info" document
}

var accountIDPattern = regexp.MustCompile("[0-9]{12}")

// matchesRole reports whether the session can belong to role. It compares the role if the document
// names one, and otherwise the account. If the document names neither, any role matches: the empty
// account ID makes the search string "::", which every IAM ARN contains.
func (d sessionDocument) matchesRole(role string) bool {
	return role == "" || d.RoleArn == role || d.RoleArn == "" && strings.Contains(role, ":"+accountIDPattern.FindString(d.AccountID+d.InstanceProfileArn)+":")
}

func wrongRoleError() error {
	return configError("RoleArn is not this machine's role", "correct RoleArn, or remove it. Without RoleArn, instances do not share their AWS credentials", errors.New("RoleArn differs from this machine's role"))
}

var (
	errNoDocument     = errors.New("the response is not a JSON document with AWS credentials")
	errSessionExpired = errors.New("the AWS credentials expired before they arrived")
)

// parseSessionResponse converts the response of a credential service into a token response whose
// lifetime is at least minLifetime. Errors never contain any part of the response.
func parseSessionResponse(a provider.Answer, minLifetime time.Duration) (r provider.Response, d sessionDocument, err error) {
	jsonErr := json.Unmarshal(a.Body, &d)
	s, expiresAt := awsSession{accessKey: d.AccessKeyID, secret: d.SecretAccessKey, token: d.Token + d.SessionToken}, parseExpiration(d.Expiration)
	lifetime := max(minLifetime, min(expiresAt.Sub(a.At).Truncate(time.Second), provider.MaxLifetime))
	switch {
	case jsonErr != nil:
		err = errNoDocument
	case d.Code != "" && d.Code != "Success" || s.validate() != nil || s.token == "":
		err = errInvalidKeys
	case expiresAt.IsZero():
		r = sessionResponse(s, provider.DefaultAssumedLifetime, true)
	case lifetime <= 0:
		err = errSessionExpired
	default:
		r = sessionResponse(s, lifetime, false)
	}
	if err != nil {
		return r, d, (&provider.Error{
			Code: provider.CodeResponse, Reach: provider.Unanswered, RetryAfter: 5 * time.Second, Err: err,
		}).WithHint(hint.New("AWS returned no usable credentials", "check that the role exists and trusts this service"))
	}
	r.Sent = a.Sent
	return r, d, nil
}

// parseExpiration parses an RFC 3339 time or Unix seconds. It returns the zero time if raw is
// missing or invalid.
func parseExpiration(raw json.RawMessage) time.Time {
	var seconds float64
	if json.Unmarshal(raw, &seconds) == nil && seconds > 1e9 && seconds < 1e11 {
		return time.Unix(int64(seconds), 0)
	}
	var t time.Time
	_ = json.Unmarshal(raw, &t)
	return t
}
