package node

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/app/resend"
	"orthanc-oauth/internal/util/sanitize"
)

// The doctor's heading and the names of its findings about unsent studies.
const (
	groupResend   = "resend"
	findingResend = "resend"
	findingUnsent = "unsent studies"
)

// backlogSummary returns an empty summary for a host that cannot resend.
func (n *Node) backlogSummary() resend.Summary {
	if n.cfg.Resend == nil {
		return resend.Summary{}
	}
	return n.cfg.Resend.Summary()
}

// checkBacklog reports which parts of resending work with this Orthanc, and the unsent studies.
func (n *Node) checkBacklog(context.Context) []doctor.Finding {
	summary := n.backlogSummary()
	findings := backlogFindings(summary)
	if summary.JobsBeingRead > 0 {
		findings = append(findings, doctor.Finding{Name: findingUnsent, State: doctor.StateNote, Observed: admin.DescribeJobsBeingRead(summary.JobsBeingRead)})
	}
	if summary.Fault != nil { // The list may be out of date, so nothing is reported as working.
		return append([]doctor.Finding{faultFinding(summary.Fault)}, findings...)
	}
	capabilities := n.cfg.Resend.Capabilities()
	if len(findings) == 0 && capabilities.TracksFailedJobs {
		findings = []doctor.Finding{{Name: findingUnsent, State: doctor.StateOK, Observed: "none known; orthanc-oauth verify SERVER also finds studies that never got a job"}}
	}
	return append(capabilityFindings(capabilities, len(n.forwardStatus()) > 0), findings...)
}

// faultFinding says that a part of resending keeps failing.
func faultFinding(fault *resend.Fault) doctor.Finding {
	return doctor.Finding{
		Name: findingResend, State: doctor.StateFailed,
		Observed: fmt.Sprintf("resending is not working: the plugin cannot %s: %s", fault.Activity, fault.Error),
		Fix:      "check Orthanc's database and log; after an internal error, restart Orthanc and report the bug",
	}
}

func capabilityFindings(c resend.Capabilities, forwards bool) (findings []doctor.Finding) {
	if !c.Known {
		return []doctor.Finding{{Name: findingResend, State: doctor.StateNote, Observed: "not checked, because Orthanc is still starting"}}
	}
	if c.TracksFailedJobs {
		mode := `on request (set "Resend": true to resend them automatically)`
		switch {
		case c.Automatic:
			mode = "automatically"
		case forwards:
			mode = "automatically to servers with Forward, and to the others " + mode
		}
		findings = append(findings, doctor.Finding{
			Name: findingResend, State: doctor.StateOK,
			Observed: fmt.Sprintf("Orthanc %s with DICOMweb plugin %s: failed uploads are recorded and sent again %s", c.OrthancVersion, c.DICOMwebVersion, mode),
		})
	}
	for _, l := range c.Limitations() {
		findings = append(findings, doctor.Finding{Name: findingResend, State: doctor.StateNote, Observed: l.Text, Fix: l.Advice})
	}
	return findings
}

// backlogFindings describes the unsent studies of each server. A finding fails if the studies need
// an operator, and the status is then degraded for the same reason.
func backlogFindings(summary resend.Summary) (findings []doctor.Finding) {
	for _, name := range slices.Sorted(maps.Keys(summary.Servers)) {
		server := summary.Servers[name]
		prefix, listCommand := "server "+name+": ", "orthanc-oauth unsent --server "+sanitize.ShellArgOrPlaceholder(name, "NAME")
		if name == "" {
			prefix, listCommand = "unknown server: ", "orthanc-oauth unsent"
		}
		add := func(count int, state doctor.State, observed, fix string) {
			if count > 0 {
				findings = append(findings, doctor.Finding{Name: findingUnsent, State: state, Observed: prefix + observed, Fix: fix})
			}
		}
		waiting, waitingState := admin.CountsOf(server.Waiting), doctor.StateNote
		if admin.IsOverdue(server.Waiting) {
			waitingState = doctor.StateFailed
		}
		add(waiting.Studies, waitingState,
			admin.Count(waiting.Studies, "study has", "studies have")+" not arrived (oldest: "+admin.FormatSeconds(waiting.OldestSeconds)+")",
			"run "+listCommand+" to see the cause, fix it, then run orthanc-oauth resend")
		add(server.Held.Studies, doctor.StateFailed,
			admin.Count(server.Held.Studies, "unsent study is", "unsent studies are")+" held and will not be resent automatically",
			"run "+listCommand+" to see why, then run orthanc-oauth unsent resend (or drop) --server SERVER --study STUDY")
		lostFix := "run " + listCommand + " to see why, send the images again from their source if needed, then run orthanc-oauth unsent acknowledge --study STUDY"
		if name == "" && server.Lost.Studies == server.Lost.UnknownStudies {
			lostFix = "run orthanc-oauth verify SERVER to find the studies that the archive lacks, send those again, then run orthanc-oauth unsent acknowledge --server unknown --study unknown"
		}
		add(server.Lost.Studies, doctor.StateFailed, admin.DescribeLost(server.Lost)+" and can no longer be resent", lostFix)
		add(server.Untracked, doctor.StateNote,
			admin.Count(server.Untracked, "upload job has", "upload jobs have")+" failed since the start, and this DICOMweb plugin is too old to tell which studies are affected",
			"run orthanc-oauth failures to see the times and causes, and send the studies again from Orthanc")
	}
	return findings
}

// backlogReasons returns the reasons why unsent studies degrade the status.
func backlogReasons(summary resend.Summary) (reasons []string) {
	for _, f := range backlogFindings(summary) {
		if f.State == doctor.StateFailed {
			reasons = append(reasons, f.Observed+"; "+f.Fix)
		}
	}
	return reasons
}
