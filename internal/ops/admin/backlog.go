package admin

import (
	"context"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/util/hint"
)

// This file defines the JSON data about unsent studies. It identifies a study only by Orthanc's ID.

// Backlog is the list of studies that have not reached their archive. [resend.Engine] documents the
// methods, and [proxylist.List] implements them at every site.
type Backlog interface {
	diagnosis.Backlog
	AwaitLoaded(context.Context)
	List(context.Context) []resend.Entry
	IsConfigured(server string) bool
	ServersQueuing(study string) []string

	Resend(context.Context, resend.Selection) (resend.Selected, error)
	Drop(context.Context, resend.Selection) (resend.Selected, error)
	Acknowledge(context.Context, resend.Selection) (resend.Selected, error)
}

// UnsentList is the data of GET /dicomweb-oauth/unsent.
type UnsentList struct {
	Studies     []diagnosis.UnsentStudy  `json:"studies"`           // one page, oldest first
	Total       int                      `json:"total"`             // the matching entries on all pages
	Servers     []string                 `json:"servers,omitempty"` // the names of the configured servers
	Backlog     *diagnosis.BacklogStatus `json:"backlog,omitempty"`
	Limitations []hint.Warning           `json:"limitations,omitempty"`

	// Situation is the part of Status.Situation that concerns the selected servers.
	Situation []diagnosis.Notice `json:"situation,omitempty"`

	// Forward describes the queues of the selected servers that have Forward, by name.
	Forward map[string]*diagnosis.ForwardStatus `json:"forward,omitempty"`

	// Snapshot is set on request, unless no entry matches.
	Snapshot *Snapshot `json:"snapshot,omitempty"`
}

// UnsentSelection is the request body of the actions on unsent studies. An empty field matches
// everything, but All must be set if all the other fields are empty.
type UnsentSelection struct {
	Server string       `json:"server,omitempty"`
	Study  string       `json:"study,omitempty"`
	State  resend.State `json:"state,omitempty"`
	All    bool         `json:"all,omitempty"`
}

// SidecarDrop is the request body of a drop at a sidecar, which needs one of its further fields. A sidecar cannot
// record a drop in Orthanc, and without that record, send and forward.lua would deliver the study.
type SidecarDrop struct {
	UnsentSelection
	// Recorded has the entries whose drop the caller has recorded; see resend.Selection. No others are dropped.
	Recorded map[string]time.Time `json:"recorded,omitzero"`
	// Force drops the selected studies without a record.
	Force bool `json:"force,omitempty"`
	// IsWithheld says that the caller has withheld the study in Orthanc. The plugin takes this field too.
	IsWithheld bool `json:"withheld,omitempty"`
}

// UnsentResult is the data of the actions on unsent studies.
type UnsentResult struct {
	Status    string                    `json:"status"` // "resent", "dropped" or "acknowledged"
	Summary   string                    `json:"summary"`
	Studies   int                       `json:"studies"`
	Instances int                       `json:"instances"`
	LeftHeld  int                       `json:"left_held"` // held entries that a resend matched but did not send
	Progress  *diagnosis.ResendProgress `json:"progress,omitempty"`

	// JobsBeingRead counts the failed jobs whose images a resend will send once they are known.
	JobsBeingRead int `json:"jobs_being_read"`
	// QueuedInstances counts the due images of Forward that are not listed, and that Progress includes.
	QueuedInstances int `json:"queued_instances,omitempty"`
	// LeftToCommand counts the entries that a resend has matched, and that only the command resend can send.
	LeftToCommand int `json:"left_to_command,omitempty"`
	// LeftQueued counts the studies that a drop has matched but kept, because Forward is going to send them.
	LeftQueued int `json:"left_queued,omitempty"`
	// GivenUp counts the entries of which a drop has given up only the rejected images.
	GivenUp int `json:"given_up,omitempty"`
	// LeftUncounted counts the entries that match the selection, but are not in its snapshot.
	LeftUncounted int `json:"left_uncounted,omitempty"`
	// Notes repeats the parts of Summary that say what the action does not cover.
	Notes []string `json:"notes,omitempty"`
	// NoteAdvice says what to do about each of the Notes.
	NoteAdvice []string `json:"notes_do,omitempty"`
	// Mentions has the commands in NoteAdvice, as in hint.Remedy.
	Mentions []hint.Command `json:"mentions,omitempty"`
	// Outcome is the Summary of a drop or a resend without its Notes.
	Outcome string `json:"outcome,omitempty"`
}

// ResendResult is the data of POST /dicomweb-oauth/resend and of its variants for a server or a job.
type ResendResult struct {
	UnsentResult
	Sent int `json:"sent"` // the same number as Studies
}
