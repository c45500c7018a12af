package resend

import (
	"orthanc-oauth/internal/delivery/resend/archives"
	"orthanc-oauth/internal/delivery/resend/backlog"
	"orthanc-oauth/internal/delivery/resend/orders"
	"orthanc-oauth/internal/delivery/resend/runloop"
	"orthanc-oauth/internal/domain/orthanc"
)

// The callers of the engine need not know which of its packages defines these types.
type (
	// Server is a configured OAuth server.
	Server = archives.Server
	// Outage describes why uploads to an archive fail.
	Outage = archives.Outage
	// Selection chooses entries of the backlog by their Server, Study, Job and State. An empty field matches everything.
	Selection = backlog.Selection
	// Fingerprint identifies what an operator has been shown of an entry.
	Fingerprint = backlog.Fingerprint
	// State says what will happen to unsent instances.
	State = backlog.State
	// Hold is the reason why instances are not sent automatically.
	Hold = backlog.Hold
	// Order asks the engine to deliver due images of one study.
	Order = orders.Request
	// Mark describes the work of other Orthancs on the study of an Order.
	Mark = orders.Mark
	// Capabilities says which parts of resending work with this Orthanc.
	Capabilities = orthanc.Capabilities
	// Fault describes a part of the engine's work that keeps failing or panicking.
	Fault = runloop.Fault
)

// CauseLeftOut is the cause of HoldLeftOut. It is read-only.
var CauseLeftOut = backlog.CauseLeftOut

// Package backlog explains the states of an Entry, and the reasons for a hold.
const (
	StateWaiting = backlog.StateWaiting
	StateHeld    = backlog.StateHeld
	StateLost    = backlog.StateLost

	StateUnchecked = backlog.StateUnchecked

	HoldRefused       = backlog.HoldRefused
	HoldOwnHeaders    = backlog.HoldOwnHeaders
	HoldPaused        = backlog.HoldPaused
	HoldCancelled     = backlog.HoldCancelled
	HoldMigrated      = backlog.HoldMigrated
	HoldFailover      = backlog.HoldFailover
	HoldLeftOut       = backlog.HoldLeftOut
	HoldURLChanged    = backlog.HoldURLChanged
	HoldServerRemoved = backlog.HoldServerRemoved
)
