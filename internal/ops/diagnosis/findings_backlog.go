package diagnosis

import (
	"fmt"
	"slices"
	"time"

	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/util/hint"
)

// The doctor's heading and the names of its findings about unsent studies.
const (
	GroupResend   = "resend"
	findingResend = "resend"
	findingUnsent = "unsent studies"
)

// ResendFindings reports which parts of resending work with this Orthanc, and the unsent studies.
func ResendFindings(assessment Assessment) []doctor.Finding {
	summary := assessment.Backlog
	findings := backlogFindings(assessment)
	if summary.JobsBeingRead > 0 {
		findings = append(findings, doctor.Finding{Name: findingUnsent, State: doctor.StateNote, Observed: DescribeJobsBeingRead(summary.JobsBeingRead)})
	}
	if summary.Fault != nil { // The list may be out of date, so nothing is reported as working.
		return append([]doctor.Finding{assessment.faultFinding()}, findings...)
	}
	capabilities := assessment.site
	unlisted := "studies that never got a job"
	if capabilities.IsSidecar {
		unlisted = "the studies of uploads that never reached the sidecar"
	}
	if len(findings) == 0 && summary.Total.Waiting.Studies == 0 && capabilities.Known {
		none := hint.Do("none known; {command} also finds "+unlisted, hint.Command{"verify", assessment.ServerArgument()})
		findings = []doctor.Finding{{Name: findingUnsent, State: doctor.StateOK, Observed: none.Advice, Commands: none.Mentions}}
	}
	return append(capabilityFindings(capabilities, assessment.Flags().Forwards, hasFailedUploads(assessment)), findings...)
}

// hasFailedUploads reports whether an upload has failed since the start, or a study is unsent from before.
func hasFailedUploads(assessment Assessment) bool {
	total := assessment.Backlog.Total
	if total.Waiting.Studies+total.Held.Studies+total.Lost.Studies+total.Unchecked.Studies > 0 {
		return true
	}
	return slices.ContainsFunc(assessment.Servers, func(s ServerStatus) bool { return s.LastFailedUpload != nil })
}

// faultFinding says that a part of resending keeps failing.
func (a Assessment) faultFinding() doctor.Finding {
	if a.Backlog.IsLoading {
		return doctor.Finding{
			Name: findingResend, State: doctor.StateFailed, Subject: subjectResendFault,
			Observed: "the list of unsent studies is still being read after the start, so its counts are incomplete",
			Fix:      "try again in a minute; if this lasts, check the disk or database that stores the list",
		}
	}
	fault := a.Backlog.Fault
	if a.site.IsSidecar {
		return doctor.Finding{
			Name: findingResend, State: doctor.StateFailed, Subject: subjectResendFault,
			Observed: "uploads work, but a restart would forget the unsent studies: " + fault.Error,
			Fix:      "check that the folder exists, has free space, and that the sidecar may write to it; or name another in the environment variable STATE_DIRECTORY",
		}
	}
	return doctor.Finding{
		Name: findingResend, State: doctor.StateFailed, Subject: subjectResendFault,
		Observed: fmt.Sprintf("resending is not working: the plugin cannot %s: %s", fault.Activity, fault.Error),
		Fix:      "check Orthanc's database and log; after an internal error, restart Orthanc and report the bug",
	}
}

func capabilityFindings(c resend.Capabilities, forwards, hasFailed bool) (findings []doctor.Finding) {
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
	needsResending := c.Automatic || forwards || hasFailed
	return append(findings, limitationNotes(c, needsResending)...)
}

// limitationNotes returns a note for each limitation. An old DICOMweb plugin is the normal case on Debian, so its note
// has a brief form. Both forms warn about restarts, because those lose queued jobs even if no upload ever fails.
func limitationNotes(c resend.Capabilities, needsResending bool) (notes []doctor.Finding) {
	for _, l := range resend.LimitationsOf(c) {
		notes = append(notes, doctor.Finding{Name: findingResend, State: doctor.StateNote, Observed: l.Text}.WithFix(l.Remedy))
	}
	if c.TracksQueuedJobs || c.IsSidecar {
		return notes
	}
	oldPlugin := &notes[0] // It is the most serious limitation.
	oldPlugin.IsMinor = !needsResending
	if c.TracksFailedJobs {
		oldPlugin.Brief = "Let the job queue empty before a restart, which drops queued uploads."
	} else {
		verify := verifyCommand(c.OnlyServer, time.Now())
		oldPlugin.Brief = "After a restart, run " + verify.String()
		*oldPlugin = oldPlugin.WithSteps(hint.Steps{Advice: oldPlugin.Fix, Commands: []hint.Command{verify}})
	}
	return notes
}

// backlogFindings describes the unsent studies that ForwardFindings does not cover.
func backlogFindings(assessment Assessment) (findings []doctor.Finding) {
	for _, notice := range assessment.Notices {
		isNews := notice.Level != LevelOK || notice.Kind == NoticeUnfinishedJobs
		if isNews && isAboutStudies(notice) && !isAboutForwarding(notice, assessment.Servers) {
			findings = append(findings, findingOf(findingUnsent, notice))
		}
	}
	return findings
}
