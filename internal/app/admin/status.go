package admin

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/internal/app/proxy"
	"orthanc-oauth/internal/app/transfers"
)

// The data of the admin routes. No field may hold a token or a secret.

// Health is the verdict of the status route.
type Health string

// The states of a node.
const (
	Healthy   Health = "healthy"
	Degraded  Health = "degraded"  // works, and something should be looked at
	Unhealthy Health = "unhealthy" // a server has no usable token and cannot get one: 503
	Idle      Health = "idle"      // a plugin that is off or has no section: no node runs
)

// Status is the data of GET /dicomweb-oauth/status.
type Status struct {
	Status            Health        `json:"status"`
	Reasons           []string      `json:"reasons,omitempty"`       // why it is not healthy
	Others            []string      `json:"other_reasons,omitempty"` // Reasons that are no server's Trouble
	TokenManagers     int           `json:"token_managers"`          // servers with a token source
	ServersConfigured int           `json:"servers_configured"`
	KeysPending       int           `json:"keys_pending,omitempty"` // servers whose keys are still being derived, after the start
	Backend           BackendStatus `json:"backend"`
	Members           int           `json:"members"`          // alive, this node included; 1 without a cluster
	Unsent            int           `json:"unsent,omitempty"` // transfers that failed, and can be sent again
	UptimeSeconds     int64         `json:"uptime_seconds"`
	Sending           *Sending      `json:"sending,omitempty"` // of images; nil if it is idle
	Session           bool          `json:"session,omitempty"` // the caller is a browser that can log out; filled in by the route
}

// BackendStatus says how the shared cache is doing.
type BackendStatus struct {
	Name   string `json:"name"`  // "memory", "redis" or "gossip"
	State  string `json:"state"` // "ok", or what is wrong in a word
	Reason string `json:"reason,omitempty"`
	Since  string `json:"since,omitempty"` // RFC 3339
}

// ServerStatus is one entry of GET /dicomweb-oauth/servers.
type ServerStatus struct {
	Name             string `json:"name"`
	URL              string `json:"url"`
	TokenEndpoint    string `json:"token_endpoint"`
	Provider         string `json:"provider,omitempty"`
	HasCachedToken   bool   `json:"has_cached_token"`
	TokenValid       bool   `json:"token_valid"`          // false also if the archive refuses it, and there is no other
	ExpiresIn        int64  `json:"expires_in"`           // seconds; 0 without a token
	Lifetime         int64  `json:"lifetime,omitempty"`   // seconds, of which ExpiresIn are left
	Source           string `json:"source,omitempty"`     // "local", "peer", "redis" or "idp"
	KeyPrefix        string `json:"key_prefix,omitempty"` // 8 hex digits: equal where nodes share a token
	Generation       uint64 `json:"generation,omitempty"` // of the held token: equal where it is the same one
	Shared           bool   `json:"shared"`               // with other instances
	Sharing          string `json:"sharing"`              // with whom, or why not
	LastErrorCode    string `json:"last_error_code,omitempty"`
	LastError        string `json:"last_error,omitempty"` // with the identity provider's words
	Hint             string `json:"hint,omitempty"`
	RetryAfter       int64  `json:"retry_after_seconds,omitempty"` // of a backoff under way
	TokenAcquisition int64  `json:"token_acquisitions"`            // by this node
	Registered       *bool  `json:"registered,omitempty"`          // with Orthanc's DICOMweb plugin

	Claims      *doctor.Claims          `json:"claims,omitempty"` // of the held token, where it is a JWT
	TokensAsked TokensAsked             `json:"tokens_asked"`
	Archive     transfers.ArchiveStatus `json:"archive"`

	LastSuccess string             `json:"last_success,omitempty"` // RFC 3339: a transfer that succeeded
	LastSent    string             `json:"last_sent,omitempty"`    // RFC 3339: an upload that the archive stored
	LastFailure *transfers.Failure `json:"last_failure,omitempty"` // of a transfer
	LastDay     transfers.Day      `json:"uploads_last_day"`
	NoToken     *problem.Trouble   `json:"-"`                 // for the last request
	Trouble     *Trouble           `json:"trouble,omitempty"` // nil where images go out
}

// TokensAsked is what all instances that share have asked the provider for, as far as
// this one has heard: in the present minute, day and month of UTC.
type TokensAsked struct {
	Minute         int    `json:"minute"`
	Day            int    `json:"day"`
	Month          int    `json:"month"`
	WithoutSharing int    `json:"month_without_sharing"` // at the least
	Since          string `json:"since,omitempty"`       // RFC 3339, where that is not all of the month
	PerDay         int    `json:"budget_per_day,omitempty"`
	PerMonth       int    `json:"budget_per_month,omitempty"`
}

// maxNamesShown is how many servers are named in a line.
const maxNamesShown = 5

// Few names the first of many.
func Few(names []string) string {
	text := strings.Join(names[:min(len(names), maxNamesShown)], ", ")
	if more := len(names) - maxNamesShown; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// Alike is the names of which the same is said.
type Alike struct {
	Text  string
	Names []string
}

// Join adds a name to the group with its text. Groups keep their order.
func Join(groups []Alike, name, text string) []Alike {
	i := slices.IndexFunc(groups, func(g Alike) bool { return g.Text == text })
	if i < 0 {
		return append(groups, Alike{text, []string{name}})
	}
	groups[i].Names = append(groups[i].Names, name)
	return groups
}

// SharedAlike groups servers by who shares their tokens.
func SharedAlike(servers []ServerStatus) (groups []Alike) {
	for _, s := range servers {
		groups = Join(groups, s.Name, s.Sharing)
	}
	return groups
}

// TestResult is the data of POST /dicomweb-oauth/servers/{name}/test, and of
// invalidate.
type TestResult struct {
	Server        string `json:"server"`
	Status        string `json:"status"` // "success", or "failure" where the archive is the half that fails
	TokenAcquired bool   `json:"token_acquired"`
	HasToken      bool   `json:"has_token"`
	Provider      string `json:"provider"`
	ExpiresIn     int64  `json:"expires_in"` // seconds
	Note          string `json:"note,omitempty"`

	Summary string               `json:"summary,omitempty"` // of both halves
	Archive *proxy.ArchiveResult `json:"archive,omitempty"` // nil where it was not asked
}

func (t TestResult) httpStatus() int {
	if t.Status == "failure" {
		return cmp.Or(t.Archive.Status, http.StatusBadGateway)
	}
	return http.StatusOK
}

// AddServerProblem says that images do not go out, although the query that Add tells of was answered.
func (t *TestResult) AddServerProblem(worst *Trouble) {
	if t.Status == "failure" || worst == nil || worst.Passing {
		return
	}
	t.Status, t.Summary = "failure", t.Summary+", but the last images did not go out: "+worst.Cause
	t.Archive.Troubleshooting = append(t.Archive.Troubleshooting, worst.Do)
}

// Add adds the second half to a result.
func (t *TestResult) Add(a proxy.ArchiveResult) {
	t.Archive = &a
	switch {
	case a.Failure != nil && a.Failure.Half == problem.Token:
		t.Status, t.Summary = "failure", "the archive refuses the token, and there is no other: "+a.Message
	case !a.Accepted:
		t.Status, t.Summary = "failure", "token yes, archive no: "+a.Message
	case a.Message != "":
		t.Summary = "token yes, archive yes: it " + a.Message
	default:
		t.Summary = "token yes, archive yes"
	}
}

// Resent is the data of POST /dicomweb-oauth/resend.
type Resent struct {
	Status  string `json:"status"` // "resent"
	Summary string `json:"summary"`
	Sent    int    `json:"sent"` // jobs that have begun
}

// Reloaded is the data of POST /dicomweb-oauth/reload.
type Reloaded struct {
	Status  string   `json:"status"` // "reloaded"
	Summary string   `json:"summary"`
	Added   []string `json:"added,omitempty"` // servers by name
	Changed []string `json:"changed,omitempty"`
	Removed []string `json:"removed,omitempty"`
	Servers int      `json:"servers"` // that there are now
}

// String says what has changed, in one line.
func (r Reloaded) String() string {
	var parts []string
	for _, part := range []struct {
		label string
		names []string
	}{{"added", r.Added}, {"changed", r.Changed}, {"removed", r.Removed}} {
		if len(part.names) > 0 {
			parts = append(parts, part.label+": "+Few(part.names))
		}
	}
	if len(parts) == 0 {
		return "no server has changed"
	}
	return strings.Join(parts, "; ")
}

// Failures is the data of GET /dicomweb-oauth/failures.
type Failures struct {
	Failures []transfers.Failure `json:"failures"` // newest first, at most 64 a server
	Total    map[string]int64    `json:"total"`    // since the start, by server
}

// ClusterStatus is the data of GET /dicomweb-oauth/cluster.
type ClusterStatus struct {
	Enabled         bool           `json:"enabled"` // false: CacheBackend is not gossip
	Self            string         `json:"self,omitempty"`
	ClusterName     string         `json:"cluster_name,omitempty"`
	Joined          bool           `json:"joined"` // another instance has answered
	LastJoinError   string         `json:"last_join_error,omitempty"`
	Members         []MemberStatus `json:"members"`
	KeyFingerprints []string       `json:"key_fingerprints"` // of the secret ring, the first one signs
	Leaders         []LeaderStatus `json:"leaders"`
	Refused         int64          `json:"refused_connections"` // strangers, since the start
}

// MemberStatus is one node as this one sees it.
type MemberStatus struct {
	Name            string   `json:"name"`
	ID              string   `json:"id"`
	Address         string   `json:"address"`
	State           string   `json:"state"` // "alive", "suspect", "left", ...
	Self            bool     `json:"self"`
	Version         string   `json:"version,omitempty"` // of its build; "" where it does not say
	Sending         Sends    `json:"sending,omitempty"` // the same
	Page            string   `json:"page,omitempty"`    // its URL for other machines, if it has one
	RTTMillis       float64  `json:"rtt_ms,omitempty"`
	KeyFingerprints []string `json:"key_fingerprints,omitempty"`
}

// LeaderStatus says who acquires the tokens of a server.
type LeaderStatus struct {
	Server string   `json:"server"`
	Leader string   `json:"leader"`
	ID     string   `json:"leader_id,omitempty"` // two instances may have one name
	Order  []string `json:"order"`               // who follows if it is lost, first three
}
