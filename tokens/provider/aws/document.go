package aws

import (
	"encoding/json"
	"errors"
	"regexp"
	"strings"
	"time"

	"orthanc-oauth/tokens/provider"
)

// sessionDocument is a session as EC2, ECS, EKS and STS write it.
type sessionDocument struct {
	Code            string // of EC2; anything but "Success" is a failure
	AccessKeyID     string `json:"AccessKeyId"`
	SecretAccessKey string
	Token           string
	SessionToken    string          // what STS calls it
	Expiration      json.RawMessage // RFC 3339, or seconds since 1970

	RoleArn            string // of ECS
	AccountID          string `json:"AccountId"` // of EKS
	InstanceProfileArn string // of EC2, in a document of its own
}

var accountIDPattern = regexp.MustCompile("[0-9]{12}")

// matchesRole reports whether a session can be a role's, by the role or else the account that is
// named. Without one, "::" is in every ARN.
func (d sessionDocument) matchesRole(role string) bool {
	return role == "" || d.RoleArn == role || d.RoleArn == "" && strings.Contains(role, ":"+accountIDPattern.FindString(d.AccountID+d.InstanceProfileArn)+":")
}

func wrongRoleError() error {
	return configError("correct RoleArn, or remove it: the sessions are then not shared", errors.New("RoleArn is not the role that this machine has"))
}

var (
	errNoDocument     = errors.New("answer is not a session's JSON")
	errSessionExpired = errors.New("session expired before it arrived")
)

// parseSessionResponse turns an answer into what a provider gives, for least at least. Errors hold no byte
// of it.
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
		return r, d, &provider.Error{
			Code: provider.CodeResponse, Reach: provider.Unanswered, RetryAfter: 5 * time.Second, Err: err,
			Hint: "AWS returned no usable session; check that the role exists and trusts this service",
		}
	}
	r.Sent = a.Sent
	return r, d, nil
}

// parseExpiration reads an end; the zero time stands for none.
func parseExpiration(raw json.RawMessage) time.Time {
	var seconds float64
	if json.Unmarshal(raw, &seconds) == nil && seconds > 1e9 && seconds < 1e11 {
		return time.Unix(int64(seconds), 0)
	}
	var t time.Time
	_ = json.Unmarshal(raw, &t)
	return t
}
