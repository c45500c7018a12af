package node

import (
	"orthanc-oauth/internal/datapath/proxy"
	"orthanc-oauth/internal/domain/upload"
	"orthanc-oauth/internal/ops/admin"
)

// RecordJobFailure adds one of Orthanc's jobs to the failure log.
func (n *Node) RecordJobFailure(failure upload.JobFailure) { n.proxy.RecordJobFailure(failure) }

// backlog is the list of unsent studies.
type backlog interface {
	admin.Backlog
	proxy.UploadObserver
	UnsentStudies() map[string]map[string]bool
}

// backlogOf returns nil if the host has no list.
func backlogOf(cfg Config) backlog {
	switch {
	case cfg.Unsent != nil:
		return cfg.Unsent
	case cfg.Resend != nil:
		return cfg.Resend
	}
	return nil
}

// unsentJobs returns the IDs of the failed Orthanc jobs whose images are still unsent.
func (n *Node) unsentJobs() map[string]bool {
	if n.cfg.Resend == nil {
		return nil
	}
	return n.cfg.Resend.UnsentJobs()
}
