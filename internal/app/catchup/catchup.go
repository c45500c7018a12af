// Package catchup words the advice for a site without a list of unsent studies, which is a sidecar
// or an Orthanc with a DICOMweb plugin before 1.18.
//
// Nothing there names the studies of a failed upload, so only the command verify finds them. Orthanc
// Explorer offers only "Resubmit" for a failed job, which reports success but skips images.
//
// The alert OrthancOAuthUploadsNotResent repeats the advice, and the web page recognizes its beginning.
package catchup

import (
	"fmt"
	"regexp"
	"time"

	"orthanc-oauth/internal/util/sanitize"
)

// Period is how far verify looks back from a failure. Nothing says when the failures began, and the
// default period of verify would miss most of a weekend.
const Period = 7 * day

const day = 24 * time.Hour

// The parts of the advice. The program that recognizes them can be of another version, so they must not change.
const (
	purpose   = " to find the missing studies"
	onOrthanc = " on Orthanc's machine"
)

// Advice describes how to find and send the studies that an archive lacks.
type Advice struct {
	Server   string    // The command gets a placeholder if Server is empty, or would need quotes.
	FailedAt time.Time // when an upload failed; zero if that is unknown

	// IsForSidecar says that the instance's address is not that of Orthanc, which verify needs.
	IsForSidecar bool
}

// Command returns the command that finds the studies.
func (a Advice) Command() string {
	period := Period
	if !a.FailedAt.IsZero() {
		period += max(0, time.Since(a.FailedAt))
	}
	return fmt.Sprintf("orthanc-oauth verify %s --since %dd", sanitize.ShellArgOrPlaceholder(a.Server, "SERVER"), period/day)
}

// String returns the advice as a clause. No punctuation touches the command, so that none is copied with it.
func (a Advice) String() string {
	place := ""
	if a.IsForSidecar {
		place = onOrthanc
	}
	return "run " + a.Command() + place + purpose + `, and send those that belong in this archive; do not use Orthanc's "Resubmit", which skips images`
}

// advicePattern matches the advice. Its groups are the command, and the words that mark a sidecar.
var advicePattern = regexp.MustCompile(`run (\S+ verify \S+ --since \d+d)(` + onOrthanc + `)?` + purpose + `[^;]*;[^;]*`)

// Find returns the advice that a text contains, or "".
func Find(text string) string { return advicePattern.FindString(text) }

// FindPluginCommand returns the command of a plugin's advice in a text, to which the address of that
// instance can be added. It returns "" if the text has no advice, or that of a sidecar.
func FindPluginCommand(text string) string {
	match := advicePattern.FindStringSubmatch(text)
	if match == nil || match[2] != "" {
		return ""
	}
	return match[1]
}
