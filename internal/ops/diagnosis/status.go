package diagnosis

import (
	"slices"
	"time"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/internal/datapath/proxy"
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/jwt"
)

// This file defines the JSON data of the admin routes. No field may hold a token or a secret.

// Health is the overall state that the status route reports.
type Health string

// The states of an instance.
const (
	Healthy   Health = "healthy"
	Degraded  Health = "degraded"  // it works, but something needs attention
	Unhealthy Health = "unhealthy" // a server has no usable token and cannot get one; the route responds with 503
	Idle      Health = "idle"      // the plugin is disabled or has no configuration section
)

// Status is the data of GET /dicomweb-oauth/status.
type Status struct {
	Status            Health          `json:"status"`
	Reasons           []string        `json:"reasons,omitempty"`       // why the instance is not healthy
	OtherReasons      []string        `json:"other_reasons,omitempty"` // the Reasons that appear neither as a server's Problem nor in Backlog
	TokenManagers     int             `json:"token_managers"`          // servers with a token source
	ServersConfigured int             `json:"servers_configured"`
	KeysPending       int             `json:"keys_pending,omitempty"` // servers whose keys are still being derived after the start
	Backend           BackendStatus   `json:"backend"`
	Members           int             `json:"members"`          // live members, including this instance; 1 without gossip
	Unsent            int             `json:"unsent,omitempty"` // failed transfers that can be resent
	UptimeSeconds     int64           `json:"uptime_seconds"`
	Sending           *SendingSummary `json:"sending,omitempty"` // whether images are being sent; nil if the plugin is idle
	Session           bool            `json:"session,omitempty"` // the caller has a browser session; set by the route

	Instance string   `json:"instance,omitempty"` // the name of this instance
	TimeZone TimeZone `json:"time_zone,omitzero"` // set by the route

	// CredentialsDirectory is the folder with the copies that systemd has made of the instance's files, if it uses any.
	CredentialsDirectory string `json:"credentials_directory,omitempty"`

	// Situation says whether studies reach each server, and what to do.
	Situation []Notice `json:"situation,omitempty"`

	// OtherNotices has the parts of OtherReasons, Notes and ExpiringCredentials that Situation does not explain.
	OtherNotices []Notice `json:"other_notices,omitempty"`

	Notes []string `json:"notes,omitempty"` // what an operator should know, although it does not affect Status

	Mentions []hint.Command `json:"mentions,omitempty"` // the commands in Reasons and Notes, as in hint.Remedy

	Backlog             *BacklogStatus     `json:"backlog,omitempty"`              // nil if the plugin is idle
	ExpiringCredentials []CredentialExpiry `json:"expiring_credentials,omitempty"` // those that have Soon set

	degrading []Notice // These notices have lowered the health.
}

// TimeZone is the zone of the times in an instance's sentences.
type TimeZone struct {
	Name          string `json:"name"`
	OffsetSeconds int    `json:"offset_seconds"`
}

// CredentialExpiry says when a server's client secret or certificate expires. It is a reminder,
// and never affects the health.
type CredentialExpiry struct {
	Server       string         `json:"server"`
	Kind         string         `json:"kind"` // "client_secret", "signing_certificate" or "client_certificate"
	Expires      time.Time      `json:"expires"`
	DaysLeft     int            `json:"days_left"` // whole days; negative from a day after the expiry
	Soon         bool           `json:"soon"`      // it expires within 30 days, or has expired
	hint.Warning                // It has advice only if Soon is set.
	Commands     []hint.Command `json:"commands,omitempty"` // the commands that carry out Advice
}

// Notice returns the reminder of a credential that expires soon.
func (e CredentialExpiry) Notice() Notice {
	return Notice{Servers: []string{e.Server}, Kind: NoticeExpiry, Text: e.Text, Remedy: e.Remedy, Commands: e.Commands}.judged()
}

// BackendStatus describes the state of the shared token cache.
type BackendStatus struct {
	Name   string `json:"name"`  // "memory", "redis" or "gossip"
	State  string `json:"state"` // "ok", or one word for the problem
	Reason string `json:"reason,omitempty"`
	Since  string `json:"since,omitempty"` // RFC 3339

	// Summary is the entry of Status.Reasons that describes the problem, if there is one.
	Summary string `json:"summary,omitempty"`
}

// HasProblem reports whether the instance may be unable to share tokens.
func (b BackendStatus) HasProblem() bool { return b.State != "" && b.State != "ok" }

// ServerStatus is one entry of GET /dicomweb-oauth/servers.
type ServerStatus struct {
	Name             string `json:"name"`
	URL              string `json:"url"`
	TokenEndpoint    string `json:"token_endpoint"`
	Provider         string `json:"provider,omitempty"`
	HasCachedToken   bool   `json:"has_cached_token"`
	TokenValid       bool   `json:"token_valid"`          // also false if the archive rejects the token and no other is available
	ExpiresIn        int64  `json:"expires_in"`           // seconds; 0 without a token
	Lifetime         int64  `json:"lifetime,omitempty"`   // the token's total lifetime, in seconds
	Source           string `json:"source,omitempty"`     // "local", "peer", "redis" or "idp"
	KeyPrefix        string `json:"key_prefix,omitempty"` // 8 hex digits; equal on instances that have the same credentials
	Generation       uint64 `json:"generation,omitempty"` // grows with each new token
	Shared           bool   `json:"shared"`               // the settings allow sharing the token
	Sharing          string `json:"sharing"`              // describes which instances may share it, or why none can
	LastErrorCode    string `json:"last_error_code,omitempty"`
	LastError        string `json:"last_error,omitempty"` // includes the identity provider's message
	Hint             string `json:"hint,omitempty"`
	RetryAfter       int64  `json:"retry_after_seconds,omitempty"` // the remaining backoff
	TokenAcquisition int64  `json:"token_acquisitions"`            // token requests made by this instance
	Registered       *bool  `json:"registered,omitempty"`          // whether Orthanc's DICOMweb plugin knows the server

	Claims     *jwt.Claims             `json:"claims,omitempty"` // set if the cached token is a JWT
	TokenUsage TokenUsage              `json:"tokens_asked"`
	Archive    transfers.ArchiveStatus `json:"archive"`

	LastSuccess string             `json:"last_success,omitempty"` // RFC 3339: the last successful transfer
	LastSent    string             `json:"last_sent,omitempty"`    // RFC 3339: the last upload that the archive stored
	LastFailure *transfers.Failure `json:"last_failure,omitempty"` // the last failed transfer

	// LastFailedUpload is the last failed upload or job, which a later failed query does not replace.
	LastFailedUpload *transfers.Failure `json:"last_failed_upload,omitempty"`

	State   ServerState             `json:"state"`
	LastDay transfers.UploadsByHour `json:"uploads_last_day"`
	Problem *ServerProblem          `json:"trouble,omitempty"` // nil if requests work
	// Notice has decided State. It is nil if Problem says the same, or if there is nothing to say.
	Notice *Notice `json:"notice,omitempty"`

	Forward *ForwardStatus `json:"forward,omitempty"` // nil unless the server has the setting Forward
	Rules   *RulesStatus   `json:"rules,omitempty"`   // nil unless the server has Match or Exclude

	CredentialExpiries []CredentialExpiry `json:"credentials_expire,omitempty"` // the earliest first

	// ProblemsOf reads these two and Archive.Problem. They are nil in a status decoded from JSON.
	TokenProblem *problem.Problem `json:"-"` // set if the last token request failed
	NoToken      *problem.Problem `json:"-"` // set if the last transfer had no usable token

	HostProblem hint.Warning `json:"-"` // set if the program around the instance cannot send any image
	Unusable    error        `json:"-"` // set if no request can be made, as without a usable CA file

	LastFailureAt time.Time `json:"-"` // see transfers.Record
}

// TokenUsage counts the token requests of all instances that share a token, as far as this instance
// knows. The periods are the current minute, day and month in UTC.
type TokenUsage struct {
	Minute         int    `json:"minute"`
	Day            int    `json:"day"`
	Month          int    `json:"month"`
	WithoutSharing int    `json:"month_without_sharing"` // a lower bound for the month's requests without sharing
	Since          string `json:"since,omitempty"`       // RFC 3339; set if the counts do not cover the whole month
	PerDay         int    `json:"budget_per_day,omitempty"`
	PerMonth       int    `json:"budget_per_month,omitempty"`
}

// TestResult is the data of POST /dicomweb-oauth/servers/{name}/test, and of the token, renew
// and invalidate routes.
type TestResult struct {
	Server        string `json:"server"`
	Status        string `json:"status"` // "success", or "failure" if a token was obtained but the archive fails
	TokenAcquired bool   `json:"token_acquired"`
	HasToken      bool   `json:"has_token"`
	Provider      string `json:"provider"`
	ExpiresIn     int64  `json:"expires_in"`         // seconds
	TokenID       string `json:"token_id,omitempty"` // a keyed hash, which is the same on all instances that share the token
	Note          string `json:"note,omitempty"`

	// TokenCached says that a test has made no token request, and so has not sent the secret.
	TokenCached bool `json:"token_cached,omitempty"`

	State ServerState `json:"state,omitempty"` // the server's state after a test

	// These two are set if the last upload failed; see ServerProblem.
	ResentAutomatically bool `json:"resent_automatically,omitempty"`
	NoneWaiting         bool `json:"none_waiting,omitempty"`

	Summary string             `json:"summary,omitempty"` // covers both the token and the archive
	Archive *proxy.ProbeResult `json:"archive,omitempty"` // nil if the archive was not probed
}

// NoteSystemdCopy is the Note of a test that has used systemd's copy of a secret. The service cannot read the
// original, so only a command on its machine can compare the two.
const NoteSystemdCopy = "systemd copied the secret when the service started, so restart the service before you test a new one"

// AddServerState turns a successful result into a failure if the server's uploads are failing
// although the probe succeeded. A single failed upload is only mentioned. It must be called after AddProbe.
func (t *TestResult) AddServerState(s ServerStatus) {
	t.State = s.State
	if f := s.LastFailedUpload; s.State == StateLastFailed && t.Status != "failure" {
		t.Summary += ", but the last upload failed: " + f.Cause
		if f.Advice != "" && !slices.Contains(t.Archive.Troubleshooting, f.Advice) {
			t.Archive.Troubleshooting = append(t.Archive.Troubleshooting, f.Advice)
			t.Archive.Mentions = slices.Concat(t.Archive.Mentions, f.Mentions)
		}
	}
	worst := s.Problem
	if t.Status == "failure" || worst == nil || worst.StillWorks {
		return
	}
	t.Status, t.Summary = "failure", t.Summary+", but the last upload failed: "+worst.Cause
	t.ResentAutomatically = worst.ResentAutomatically
	t.NoneWaiting = worst.NoneWaiting
	t.Archive.Troubleshooting = append(t.Archive.Troubleshooting, worst.Advice)
	t.Archive.Mentions = slices.Concat(t.Archive.Mentions, worst.Mentions)
}

// OnlyLastUploadFailed reports whether the token and the query work, and the result is a failure
// only because of an earlier upload.
func (t *TestResult) OnlyLastUploadFailed() bool {
	return t.Status == "failure" && t.Archive != nil && t.Archive.Accepted
}

// AddProbe adds the result of probing the archive, and sets the summary.
func (t *TestResult) AddProbe(a proxy.ProbeResult) {
	t.Archive = &a
	switch {
	case a.Failure != nil && a.Failure.Side == problem.SideToken:
		t.Status, t.Summary = "failure", "the archive rejects the token, and no other token is available: "+a.Message
	case !a.Accepted:
		t.Status, t.Summary = "failure", "token OK, query failed: "+a.Message
	case a.Message != "":
		t.Summary = "token OK; the archive " + a.Message
	default:
		t.Summary = "token and query OK"
	}
}

// ClusterStatus is the data of GET /dicomweb-oauth/cluster.
type ClusterStatus struct {
	Enabled         bool           `json:"enabled"` // false unless CacheBackend is gossip
	Self            string         `json:"self,omitempty"`
	ClusterName     string         `json:"cluster_name,omitempty"`
	Joined          bool           `json:"joined"` // another instance has responded
	LastJoinError   string         `json:"last_join_error,omitempty"`
	Members         []MemberStatus `json:"members"`
	KeyFingerprints []string       `json:"key_fingerprints"` // of the key ring; the first key signs
	Leaders         []LeaderStatus `json:"leaders"`
	Refused         int64          `json:"refused_connections"` // unauthenticated connections since the start

	Offline []OfflineMember `json:"offline,omitempty"` // the most recent first
	Missing []MissingPeer   `json:"missing,omitempty"`
}

// MemberStatus describes a member of the fleet as this instance sees it.
type MemberStatus struct {
	Name            string       `json:"name"`
	ID              string       `json:"id"`
	Address         string       `json:"address"`
	State           string       `json:"state"` // "alive", "suspect", "left", ...
	Self            bool         `json:"self"`
	Version         string       `json:"version,omitempty"` // its product version; "" if it does not report one
	Sending         SendingState `json:"sending,omitempty"` // "" if it does not report its state
	Page            string       `json:"page,omitempty"`    // the URL of its web page, if other machines can reach it
	RTTMillis       float64      `json:"rtt_ms,omitempty"`
	KeyFingerprints []string     `json:"key_fingerprints,omitempty"`

	Flags     *MemberFlags `json:"flags,omitempty"`     // nil if it does not report them
	Attention string       `json:"attention,omitempty"` // why it needs attention; set by the route
}

// OfflineMember is an instance that has stopped or become unreachable in the past day.
type OfflineMember struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	Since   string `json:"since"` // RFC 3339

	Flags *MemberFlags `json:"flags,omitempty"` // what it reported last; nil if it did not report them
}

// MissingPeer is an address in Gossip.Peers that does not respond, and that no OfflineMember explains.
type MissingPeer struct {
	Peer    string `json:"peer"`              // the entry of Gossip.Peers
	Address string `json:"address,omitempty"` // empty if the name has no address
	Cause   string `json:"cause,omitempty"`   // set with Advice, if the cause is known
	hint.Remedy
}

// LeaderStatus names the instance that requests the tokens for a server.
type LeaderStatus struct {
	Server string   `json:"server"`
	Leader string   `json:"leader"`
	ID     string   `json:"leader_id,omitempty"` // Two instances may have the same name.
	Order  []string `json:"order"`               // the first three members of the hash-ring preference list
}
