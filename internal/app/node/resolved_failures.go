package node

import (
	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/domain/upload"
)

// markResolved says of each failure what has become of it.
func (n *Node) markResolved(failures []transfers.Failure) {
	var unsent map[string]map[string]bool
	if n.backlog != nil && len(failures) > 0 {
		unsent = n.backlog.UnsentStudies()
	}
	for i, f := range failures {
		if f.Listing != nil {
			setFate(&failures[i], f.Listing.Fate())
		} else {
			failures[i].Resolved = isResolved(f, n.proxy.Record(f.Server), unsent[f.Server])
		}
	}
}

func setFate(f *transfers.Failure, fate upload.Fate) {
	switch fate {
	case upload.FateUnsent:
		f.Unsent = true
	case upload.FateArrived:
		f.Resolved = true
	default:
		f.Discarded = fate
	}
}

// isResolved reports whether a server has worked since a failure. A failed upload needs a later
// upload, and is not resolved while its study may be among the server's unsent studies.
func isResolved(f transfers.Failure, server transfers.Record, unsentStudies map[string]bool) bool {
	if f.Operation != dicomweb.OpStore {
		return server.LastSuccessAt.After(f.Time)
	}
	mayBeUnsent := unsentStudies[f.Study] || unsentStudies[""] || f.Study == "" && len(unsentStudies) > 0
	return server.LastUploadAt.After(f.Time) && !mayBeUnsent
}
