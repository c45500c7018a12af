// Package awstest answers as AWS does where Orthanc meets it: the agents of ECS and EKS,
// the metadata service of EC2 in its second version, STS, and HealthImaging. None of them
// can be had here. Each keeps to the format of the document or source that is named beside
// it, is as strict about headers, signatures and tokens, and misbehaves when told to.
package awstest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// Session is what AWS lends.
type Session struct {
	AccessKey, Secret, Token string
	ExpiresAt                time.Time
}

// Cloud gives sessions, by all of these services in one handler. Its fields are set
// before it serves; it is safe for concurrent use then.
type Cloud struct {
	Role       string        // name of the machine's role; none when empty
	AgentToken string        // what ECS and EKS demand as Authorization
	Identity   string        // the token that STS trusts
	Life       time.Duration // of a session; an hour when 0
	Repeat     bool          // the last session again for as long as it lives, as EC2 does
	XML        bool          // STS answers in XML to who asks for JSON, too, as MinIO's does

	mu            sync.Mutex
	renewalOutage bool
	faults        []http.HandlerFunc
	calls         []string
	sessions      []Session
}

// Next has the next requests answered by faults, one each.
func (c *Cloud) Next(faults ...http.HandlerFunc) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.faults = append(c.faults, faults...)
}

// Say is a fault that answers with a status and a body. It goes on to another address
// where the body is one.
func Say(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		if strings.HasPrefix(body, "http") {
			w.Header().Set("Location", body)
		}
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}
}

// Calls returns method and path of the requests so far.
func (c *Cloud) Calls() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.calls)
}

// ServeHTTP implements http.Handler.
func (c *Cloud) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	c.calls = append(c.calls, r.Method+" "+r.URL.Path)
	var fault http.HandlerFunc
	if len(c.faults) > 0 {
		fault, c.faults = c.faults[0], c.faults[1:]
	}
	c.mu.Unlock()
	switch {
	case fault != nil:
		fault(w, r)
	case strings.HasPrefix(r.URL.Path, "/latest/"):
		c.serveInstanceMetadata(w, r)
	case r.Method == http.MethodPost:
		c.serveSTS(w, r)
	default:
		c.serveContainerAgent(w, r)
	}
}

const imdsToken = "AQAEAM-of-this-instance=="

// accountID is whose everything is.
const accountID = "123456789012"

// serveInstanceMetadata is http://169.254.169.254 (EC2 User Guide, "Instance metadata categories" and
// "Retrieve security credentials from instance metadata").
func (c *Cloud) serveInstanceMetadata(w http.ResponseWriter, r *http.Request) {
	const roles = "/latest/meta-data/iam/security-credentials/"
	switch {
	case r.Header.Get("X-Forwarded-For") != "":
		http.Error(w, "", http.StatusForbidden)
	case r.URL.Path == "/latest/api/token" && r.Method == http.MethodPut:
		if r.Header.Get("X-aws-ec2-metadata-token-ttl-seconds") == "" {
			http.Error(w, "", http.StatusBadRequest)
			return
		}
		fmt.Fprint(w, imdsToken)
	case r.Header.Get("X-aws-ec2-metadata-token") != imdsToken:
		http.Error(w, "", http.StatusUnauthorized)
	case c.Role != "" && r.URL.Path == roles:
		fmt.Fprint(w, c.Role)
	case c.Role != "" && r.URL.Path == roles+c.Role:
		s := c.issueSession()
		writeJSON(w, http.StatusOK, map[string]any{
			"Code": "Success", "Type": "AWS-HMAC", "LastUpdated": time.Now().UTC().Format(time.RFC3339),
			"AccessKeyId": s.AccessKey, "SecretAccessKey": s.Secret, "Token": s.Token, "Expiration": s.ExpiresAt.UTC().Format(time.RFC3339),
		})
	case c.Role != "" && r.URL.Path == "/latest/meta-data/iam/info":
		writeJSON(w, http.StatusOK, map[string]any{
			"Code": "Success", "LastUpdated": time.Now().UTC().Format(time.RFC3339),
			"InstanceProfileArn": "arn:aws:iam::" + accountID + ":instance-profile/" + c.Role, "InstanceProfileId": "AIPAEXAMPLE",
		})
	default:
		http.Error(w, "<html><h1>404 - Not Found</h1></html>", http.StatusNotFound)
	}
}

// serveContainerAgent is that of ECS (Developer Guide, "Task IAM role") or, at the path that it has there,
// that of EKS (eks-pod-identity-agent, internal/cloud/eksauth/service.go), which names the
// account in place of the role.
func (c *Cloud) serveContainerAgent(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Authorization") != c.AgentToken {
		writeJSON(w, http.StatusBadRequest, map[string]any{"code": "AccessDenied", "message": "no valid Authorization header", "HTTPErrorCode": 400})
		return
	}
	s := c.issueSession()
	fields := map[string]any{
		"AccessKeyId": s.AccessKey, "SecretAccessKey": s.Secret, "Token": s.Token, "Expiration": s.ExpiresAt.UTC().Format(time.RFC3339),
	}
	if r.URL.Path == "/v1/credentials" {
		fields["AccountId"] = accountID
	} else {
		fields["RoleArn"] = "arn:aws:iam::" + accountID + ":role/" + c.Role
	}
	writeJSON(w, http.StatusOK, fields)
}

// Refuse is a fault by which STS says no, with a code of its own.
func (c *Cloud) Refuse(code, message string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if c.respondsInXML(r) {
			writeXML(w, http.StatusBadRequest, "ErrorResponse", "  <Error>\n    <Type>Sender</Type>\n    <Code>"+code+"</Code>\n"+
				"    <Message>"+message+"</Message>\n  </Error>\n  <RequestId>c6104cbe</RequestId>\n")
			return
		}
		writeJSON(w, http.StatusBadRequest, map[string]any{"Error": map[string]string{"Type": "Sender", "Code": code, "Message": message}, "RequestId": "c6104cbe"})
	}
}

func (c *Cloud) respondsInXML(r *http.Request) bool {
	return c.XML || r.Header.Get("Accept") != "application/json"
}

// serveSTS is https://sts.<region>.amazonaws.com (API Reference, "AssumeRoleWithWebIdentity" and
// "Common Errors"). It speaks JSON to who asks for it, and XML to everybody else.
func (c *Cloud) serveSTS(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.PostFormValue("Action") != "AssumeRoleWithWebIdentity" || r.PostFormValue("Version") != "2011-06-15":
		c.Refuse("InvalidAction", "Could not find operation")(w, r)
	case r.PostFormValue("RoleArn") == "" || r.PostFormValue("RoleSessionName") == "":
		c.Refuse("ValidationError", "Value null failed to satisfy constraint")(w, r)
	case r.PostFormValue("WebIdentityToken") != c.Identity:
		c.Refuse("InvalidIdentityToken", "No OpenIDConnect provider found in your account for "+r.PostFormValue("WebIdentityToken"))(w, r)
	case c.respondsInXML(r):
		s := c.issueSession()
		writeXML(w, http.StatusOK, "AssumeRoleWithWebIdentityResponse", "  <AssumeRoleWithWebIdentityResult>\n    <Credentials>\n"+
			"      <SessionToken>"+s.Token+"</SessionToken>\n      <SecretAccessKey>"+s.Secret+"</SecretAccessKey>\n"+
			"      <Expiration>"+s.ExpiresAt.UTC().Format(time.RFC3339)+"</Expiration>\n      <AccessKeyId>"+s.AccessKey+"</AccessKeyId>\n"+
			"    </Credentials>\n  </AssumeRoleWithWebIdentityResult>\n")
	default:
		s := c.issueSession()
		writeJSON(w, http.StatusOK, map[string]any{"AssumeRoleWithWebIdentityResponse": map[string]any{
			"AssumeRoleWithWebIdentityResult": map[string]any{"Credentials": map[string]any{
				"AccessKeyId": s.AccessKey, "SecretAccessKey": s.Secret, "SessionToken": s.Token, "Expiration": float64(s.ExpiresAt.Unix()),
			}},
		}})
	}
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // the client may be gone, which is its affair
}

// writeXML writes an element of STS's.
func writeXML(w http.ResponseWriter, status int, name, content string) {
	w.Header().Set("Content-Type", "text/xml")
	w.WriteHeader(status)
	fmt.Fprintf(w, "<%s xmlns=%q>\n%s</%s>\n", name, "https://sts.amazonaws.com/doc/2011-06-15/", content, name)
}

// Stick has EC2 give out the last session, also past its Expiration, and the archive take it,
// as AWS does in an outage (aws-sdk-go-v2, credentials/ec2rolecreds, HandleFailToRefresh).
func (c *Cloud) Stick(stuck bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.renewalOutage = stuck
}

// issueSession returns a session.
func (c *Cloud) issueSession() Session {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := len(c.sessions); n > 0 && (c.renewalOutage || c.Repeat && time.Now().Before(c.sessions[n-1].ExpiresAt)) {
		return c.sessions[n-1]
	}
	life := c.Life
	if life == 0 {
		life = time.Hour
	}
	n := len(c.sessions) + 1
	s := Session{
		AccessKey: fmt.Sprintf("ASIAEXAMPLE%09d", n), Secret: fmt.Sprintf("secret/of+session/%022d", n),
		Token: fmt.Sprintf("FwoGZXIvYXdzE%0300d==", n), ExpiresAt: time.Now().Add(life),
	}
	c.sessions = append(c.sessions, s)
	return s
}

// End makes every session that has been lent a thing of the past.
func (c *Cloud) End() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.sessions {
		c.sessions[i].ExpiresAt = time.Now()
	}
}

// Known returns the session of an access key, with the end that it really has.
func (c *Cloud) Known(accessKey string) (Session, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.sessions, func(s Session) bool { return s.AccessKey == accessKey })
	if i < 0 {
		return Session{}, false
	}
	s := c.sessions[i]
	if c.renewalOutage {
		s.ExpiresAt = time.Now().Add(time.Hour)
	}
	return s, true
}
