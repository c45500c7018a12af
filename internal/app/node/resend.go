package node

import (
	"context"
	"errors"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/proxy"
	"orthanc-oauth/internal/app/resend"
)

// RecordJobFailure adds one of Orthanc's jobs to the failure log.
func (n *Node) RecordJobFailure(failure resend.JobFailure) { n.proxy.RecordJobFailure(failure) }

func (n *Node) uploadObserver() proxy.UploadObserver {
	if n.cfg.Resend == nil {
		return nil
	}
	return n.cfg.Resend
}

// unsentJobs returns the IDs of the failed Orthanc jobs whose images are still undelivered.
func (n *Node) unsentJobs() map[string]bool {
	if n.cfg.Resend == nil {
		return nil
	}
	return n.cfg.Resend.UnsentJobs()
}

// unsentCount returns the number of transfers that did not arrive and can be sent again.
func (n *Node) unsentCount() int {
	if n.cfg.Resend == nil {
		return 0
	}
	return n.cfg.Resend.Summary().Unsent
}

// resendJobs returns the number of studies that are being resent. An empty argument selects all
// servers or all jobs.
func (n *Node) resendJobs(server, job string) (int, error) {
	if server != "" && !n.cfg.Resend.IsConfigured(server) {
		return 0, admin.ErrUnknownServer
	}
	selected, err := n.cfg.Resend.Resend(context.Background(), resend.Selection{Server: server, Job: job})
	if errors.Is(err, resend.ErrNoMatch) {
		err = admin.ErrUnknownJob
	}
	return selected.Studies, err
}
