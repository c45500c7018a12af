package diagnosis

import (
	"slices"
	"strings"
	"time"

	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// NoticeKind names the subject of a Notice for programs. Its values are part of the API.
type NoticeKind string

// The values of NoticeKind. Each has a row in verdict.go.
const (
	NoticeCannotSend     NoticeKind = "cannot_send"
	NoticeMayBeOver      NoticeKind = "may_be_over" // the last request failed, and no upload will repeat it
	NoticeUnusable       NoticeKind = "unusable"    // a file that the server's requests need cannot be used
	NoticeQueriesFail    NoticeKind = "queries_fail"
	NoticeTokenAtRisk    NoticeKind = "token_at_risk"
	NoticeForwardProblem NoticeKind = "forward_problem"
	NoticeForwardAtRisk  NoticeKind = "forward_at_risk" // Forward works, but may skip images
	NoticeForwardOverdue NoticeKind = "forward_overdue"
	NoticeKeepsFailing   NoticeKind = "keeps_failing" // some studies fail although others arrive
	NoticeLastFailed     NoticeKind = "last_failed"   // the last upload failed, but the server has no Problem
	NoticeNoResponse     NoticeKind = "no_response"
	NoticeWaiting        NoticeKind = "waiting" // studies are not sent until an operator acts
	NoticeRetrying       NoticeKind = "retrying"
	NoticeNotShrinking   NoticeKind = "not_shrinking"
	NoticeCatchingUp     NoticeKind = "catching_up"
	NoticeUpToDate       NoticeKind = "up_to_date"
	NoticeUnfinishedJobs NoticeKind = "unfinished_jobs" // users or scripts have queued uploads
	NoticeListIncomplete NoticeKind = "list_incomplete" // the former queue of Forward is entering the list
	NoticeListFull       NoticeKind = "list_full"
	NoticeHeld           NoticeKind = "held"
	NoticeLost           NoticeKind = "lost"
	NoticeUnchecked      NoticeKind = "unchecked" // only a comparison can show whether all images have arrived
	NoticeRestarted      NoticeKind = "restarted" // Orthanc's restart may have dropped jobs that no list has
	NoticeDeleted        NoticeKind = "deleted"   // all new images were deleted before they were forwarded
	NoticeSomeDeleted    NoticeKind = "some_deleted"
	NoticeNothingMatches NoticeKind = "nothing_matches" // Match has left out many new studies, and passed none
	NoticeOldScript      NoticeKind = "old_script"      // forward.lua ignores Match and Exclude
	NoticeForwardOff     NoticeKind = "forward_off"
	NoticePeerTrouble    NoticeKind = "peer_trouble"
	NoticePeerOffline    NoticeKind = "peer_offline"
	NoticePeerMissing    NoticeKind = "peer_missing" // an entry of Gossip.Peers does not respond
	NoticePeerMayBeOver  NoticeKind = "peer_may_be_over"
	NoticePeerUnknown    NoticeKind = "peer_unknown" // only the other instance can tell its current state

	// These kinds occur only in Status.OtherNotices.
	NoticeSharing     NoticeKind = "sharing"
	NoticeExpiry      NoticeKind = "expiry"
	NoticeSecretWaits NoticeKind = "secret_waits" // a changed secret file is not used until a reload
	NoticeOther       NoticeKind = "other"
	NoticeNote        NoticeKind = "note"

	// NoticeForwardDiffers occurs only in the doctor's findings.
	NoticeForwardDiffers NoticeKind = "forward_differs"
)

// Level says how urgent a Notice is.
type Level string

// The values of Level.
const (
	LevelError   Level = "error"
	LevelWarning Level = "warning"
	LevelInfo    Level = "info"
	LevelOK      Level = "ok"
)

// Notice is one statement about the situation of a server, or of several that have the same problem.
type Notice struct {
	Servers []string   `json:"servers,omitempty"` // "" stands for an unknown server; nil means the whole instance
	Kind    NoticeKind `json:"kind"`
	Text    string     `json:"text"`            // complete sentences, which name the servers
	Detail  string     `json:"words,omitempty"` // as in ServerProblem
	hint.Steps

	Cause       string `json:"cause,omitempty"`        // the cause of a failure that Text names
	NoneWaiting bool   `json:"none_waiting,omitempty"` // Text only says that no study is waiting
	IfRunning   string `json:"if_running,omitempty"`   // replaces Text, as in doctor.Finding

	Peers []doctor.Peer `json:"peers,omitempty"` // the other instances that the notice is about

	// Reasons holds the entries of Status.Reasons that this notice explains.
	Reasons []string `json:"reasons,omitempty"`

	// These fields follow from the row of Kind, and only judged sets them.
	Level       Level `json:"level"`
	Degrades    bool  `json:"degrades,omitempty"`
	StopsImages bool  `json:"stops_images,omitempty"`

	isLate           bool // Its studies have waited too long, or wait for an operator.
	lacksToken       bool // Its server has no usable token, and cannot get one.
	isServersProblem bool // The status of its server has it too.
	isAboutHost      bool // The program around the instance is at fault.

	subject string // It is set if a check of the doctor words the same problem itself.

	// IsAboutOldPeers says that the peers run a version before PreviousRelease.
	IsAboutOldPeers bool `json:"-"`

	// textFor is set if the text has no counts, and so can describe several servers at once.
	textFor func(names string, at time.Time) string
	// at is the time that the text names, if any. For several servers, it is the latest of their times.
	at time.Time
}

// IsAboutPeers reports whether a notice describes other instances.
func (n Notice) IsAboutPeers() bool {
	return slices.Contains([]NoticeKind{NoticePeerTrouble, NoticePeerOffline, NoticePeerMissing, NoticePeerMayBeOver, NoticePeerUnknown}, n.Kind)
}

const noneWaitingFor = "No study is waiting for "

// DescribeNoneWaiting says that no study is waiting for some servers, in words that are the same on all instances.
func DescribeNoneWaiting(servers []string) string {
	return noneWaitingFor + wording.AbbreviateNames(servers) + "."
}

// HasWaitingStudies reports whether a notice about a failing server also counts the studies that wait for it.
func (n Notice) HasWaitingStudies() bool { return n.Kind == NoticeCannotSend && n.textFor == nil }

// replaceAdvice turns a notice with NoAction into a warning that retries fail.
func (n *Notice) replaceAdvice(advice string) {
	n.Kind = NoticeRetrying
	n.Advice = advice
	n.NoAction = false
}

// String returns the text and the advice in one line.
func (n Notice) String() string {
	return strings.TrimSuffix(strings.TrimSuffix(n.Text, ".")+"; "+n.InOneLine().Advice, "; ")
}

// rank is lower for a more urgent notice. Held studies come before other warnings, because they never
// leave without a decision.
func (n Notice) rank() int {
	rank := 2 * slices.Index([]Level{LevelError, LevelWarning, LevelInfo, LevelOK}, n.Level)
	if n.Kind == NoticeHeld {
		rank--
	}
	return rank
}
