package diagnosis

import (
	"slices"

	"orthanc-oauth/internal/datapath/problem"
)

// This file is the only place that judges. The other files describe facts as notices. The health, the state of a server,
// the member flags, the metrics, the colours of the web page and all exit codes follow from the rows of those notices.

// row says what one kind of notice means.
type row struct {
	kind  NoticeKind
	level Level
	// health is the best that an instance with this notice can be. It is empty if the notice does not affect the health.
	health Health
	// onlyIfLate limits health to a notice whose studies have waited too long, or wait for an operator.
	onlyIfLate  bool
	stopsImages bool
	// state is that of the notice's server, unless an earlier row gives it another.
	state ServerState
	flag  memberFlag
}

// memberFlag names the field of MemberFlags that a notice sets.
type memberFlag int

const (
	flagWaiting memberFlag = iota + 1
	flagWaitingIfDelayed
	flagHeld
	flagUnchecked
	flagLost
	flagFault
)

// rows is read-only.
var rows = []row{
	{kind: NoticeUnusable, level: LevelError, health: Unhealthy, stopsImages: true, state: StateStopped},
	{kind: NoticeCannotSend, level: LevelError, health: Degraded, stopsImages: true, state: StateStopped, flag: flagWaitingIfDelayed},
	{kind: NoticeForwardProblem, level: LevelError, health: Degraded, stopsImages: true, state: StateStopped, flag: flagFault},
	{kind: NoticeMayBeOver, level: LevelWarning, health: Degraded, stopsImages: true, state: StateMayBeOver},

	{kind: NoticeTokenAtRisk, level: LevelWarning, health: Degraded, state: StateAtRisk},
	{kind: NoticeQueriesFail, level: LevelError, health: Degraded, state: StateQueriesFail},
	{kind: NoticeKeepsFailing, level: LevelWarning, health: Degraded, onlyIfLate: true, state: StateKeepsFailing, flag: flagWaiting},
	{kind: NoticeLastFailed, level: LevelWarning, state: StateLastFailed},
	{kind: NoticeNoResponse, level: LevelWarning, health: Degraded, onlyIfLate: true, state: StateNoResponse, flag: flagWaiting},
	{kind: NoticeNotShrinking, level: LevelWarning, health: Degraded, onlyIfLate: true, state: StateNotShrinking, flag: flagWaiting},
	{kind: NoticeCatchingUp, level: LevelInfo, health: Degraded, onlyIfLate: true, state: StateCatchingUp, flag: flagWaitingIfDelayed},
	{kind: NoticeWaiting, level: LevelWarning, health: Degraded, onlyIfLate: true, flag: flagWaiting},
	{kind: NoticeRetrying, level: LevelWarning, health: Degraded, onlyIfLate: true, flag: flagWaiting},

	{kind: NoticeLost, level: LevelError, health: Degraded, flag: flagLost},
	{kind: NoticeHeld, level: LevelWarning, health: Degraded, flag: flagHeld},
	{kind: NoticeUnchecked, level: LevelWarning, health: Degraded, flag: flagUnchecked},
	{kind: NoticeForwardAtRisk, level: LevelWarning, health: Degraded, flag: flagFault},
	{kind: NoticeForwardOverdue, level: LevelWarning, health: Degraded, flag: flagFault},
	{kind: NoticeOldScript, level: LevelWarning, health: Degraded, flag: flagFault},
	{kind: NoticeSharing, level: LevelWarning, health: Degraded},
	{kind: NoticeSecretWaits, level: LevelWarning, health: Degraded},
	{kind: NoticeOther, level: LevelWarning, health: Degraded},

	{kind: NoticeListFull, level: LevelWarning},
	{kind: NoticeExpiry, level: LevelWarning},
	{kind: NoticeNote, level: LevelWarning},
	{kind: NoticeListIncomplete, level: LevelInfo},
	{kind: NoticeNothingMatches, level: LevelInfo},
	{kind: NoticeDeleted, level: LevelInfo},
	{kind: NoticeForwardDiffers, level: LevelInfo},
	{kind: NoticeSomeDeleted, level: LevelOK},
	{kind: NoticeUpToDate, level: LevelOK},
	{kind: NoticeUnfinishedJobs, level: LevelOK},
	{kind: NoticeRestarted, level: LevelOK},
	{kind: NoticeForwardOff, level: LevelOK},

	// No peer degrades this instance, because a load balancer would then take the healthy instances out of service too.
	{kind: NoticePeerTrouble, level: LevelWarning},
	{kind: NoticePeerOffline, level: LevelWarning},
	{kind: NoticePeerMissing, level: LevelWarning},
	{kind: NoticePeerMayBeOver, level: LevelInfo},
	{kind: NoticePeerUnknown, level: LevelOK},
}

// row returns the zero value for the kind of a later release.
func (k NoticeKind) row() row {
	if i := slices.IndexFunc(rows, func(r row) bool { return r.kind == k }); i >= 0 {
		return rows[i]
	}
	return row{}
}

// DegradingKinds returns the kinds of notices that can make an instance less than healthy.
func DegradingKinds() (kinds []NoticeKind) {
	for _, r := range rows {
		if r.health != "" {
			kinds = append(kinds, r.kind)
		}
	}
	return kinds
}

// ServerStates returns all values of ServerState.
func ServerStates() []ServerState {
	states := []ServerState{StateSending, StateUnknown}
	for _, r := range rows {
		if r.state != "" && !slices.Contains(states, r.state) {
			states = append(states, r.state)
		}
	}
	return states
}

// judged returns the notice with the fields that follow from its row.
func (n Notice) judged() Notice {
	n.Level = n.Kind.row().level
	n.Degrades = n.health() != Healthy
	n.StopsImages = n.Kind.row().stopsImages
	return n
}

func (n Notice) health() Health {
	switch r := n.Kind.row(); {
	case r.health == "", r.onlyIfLate && !n.isLate:
		return Healthy
	case n.lacksToken:
		return Unhealthy
	default:
		return r.health
	}
}

// lowerHealth makes the status no better than a notice allows, and adds the notice's reasons.
func (s *Status) lowerHealth(n Notice) {
	if n.health() == Healthy {
		return
	}
	if s.Status != Unhealthy {
		s.Status = n.health()
	}
	for _, reason := range n.Reasons {
		if !slices.Contains(s.Reasons, reason) {
			s.Reasons = append(s.Reasons, reason)
		}
	}
	s.degrading = append(s.degrading, n)
}

// IsFine reports whether a command that checks an instance in this health succeeds.
func (h Health) IsFine() bool { return h == Healthy }

// stateOf decides the state of a server, and returns the notice that has decided it, if there is one.
func stateOf(s *ServerStatus, notices []Notice) (ServerState, *Notice) {
	for _, r := range rows {
		if i := slices.IndexFunc(notices, func(n Notice) bool { return n.Kind == r.kind }); i >= 0 && r.state != "" {
			return r.state, new(notices[i])
		}
	}
	if s.LastSent != "" {
		return StateSending, nil
	}
	return StateUnknown, nil
}

// StopsImages reports whether uploads to a server in this state fail.
func (s ServerState) StopsImages() bool {
	return slices.ContainsFunc(rows, func(r row) bool { return r.state == s && r.stopsImages })
}

// FailsRequests reports whether uploads or queries to a server in this state fail.
func (s ServerState) FailsRequests() bool { return s.StopsImages() || s == StateQueriesFail }

// IsArchiveOK reports whether requests to a server work, or fail only for a reason on this side of the archive.
func (s *ServerStatus) IsArchiveOK() bool {
	return !s.State.FailsRequests() || s.Problem == nil || s.Problem.Side == problem.SideToken
}

// sendingStateOf sums up the states of all servers. A server to which nothing has been sent shows nothing either way.
func sendingStateOf(servers []ServerStatus) SendingState {
	has := func(test func(ServerStatus) bool) bool { return slices.ContainsFunc(servers, test) }
	isStopped := has(func(s ServerStatus) bool { return s.State.StopsImages() })
	works := has(func(s ServerStatus) bool {
		return !s.State.StopsImages() && (s.LastSent != "" || s.State == StateAtRisk)
	})
	switch {
	case isStopped && works:
		return SendingPartial
	case isStopped:
		return SendingStopped
	case has(func(s ServerStatus) bool { return s.State == StateAtRisk }):
		return SendingAtRisk
	case works:
		return SendingOK
	}
	return SendingUnknown
}

// HasDelayedStudies reports whether a notice says that studies have failed or are delayed.
func (n Notice) HasDelayedStudies() bool {
	flag := n.Kind.row().flag
	return flag == flagWaiting || flag == flagWaitingIfDelayed && (n.isLate || n.HasWaitingStudies())
}

// Flags returns what this instance reports to the others.
func (a Assessment) Flags() MemberFlags {
	hasServer := func(test func(ServerStatus) bool) bool { return slices.ContainsFunc(a.Servers, test) }
	hasFlag := func(flag memberFlag) bool {
		return slices.ContainsFunc(a.Notices, func(n Notice) bool { return n.Kind.row().flag == flag })
	}
	forwards := hasServer(func(s ServerStatus) bool { return s.Forward != nil })
	hasCurrentProblem := hasServer(func(s ServerStatus) bool { return s.State == StateStopped || s.State == StateAtRisk })
	return MemberFlags{
		HasList: true, ProxyList: a.site.RefusesForward(), Forwards: forwards, ForwardsToAll: forwards && len(a.serversWithoutForward()) == 0,
		Waiting:   slices.ContainsFunc(a.Notices, Notice.HasDelayedStudies),
		Held:      hasFlag(flagHeld),
		Unchecked: hasFlag(flagUnchecked),
		Lost:      hasFlag(flagLost),
		Fault:     hasFlag(flagFault) || a.Backlog.Fault != nil,
		MayBeOver: !hasCurrentProblem && hasServer(func(s ServerStatus) bool { return s.State == StateMayBeOver }),
	}
}
