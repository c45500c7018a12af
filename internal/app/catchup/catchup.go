// Package catchup words the advice for the uploads that no list of unsent studies has: those that a restart of
// Orthanc has dropped from its queue, if its DICOMweb plugin is older than 1.18.
//
// Only the command verify finds their studies. Orthanc Explorer offers only "Resubmit" for a failed job, which
// reports success but skips images.
package catchup

import (
	"regexp"

	"orthanc-oauth/internal/util/sanitize"
)

// The program that recognizes these words can be of another version, so they must not change.
const purpose = " to find the missing studies"

// Command returns the command that finds the studies. It has a placeholder if the server is empty, or would need
// quotes. Nothing says when the jobs were submitted, and the default period of verify would miss most of a weekend.
func Command(server string) string {
	return "orthanc-oauth verify " + sanitize.ShellArgOrPlaceholder(server, "SERVER") + " --since 7d"
}

// Advice returns the advice as a clause. No punctuation touches the command, so that none is copied with it.
func Advice(server string) string {
	return "run " + Command(server) + purpose + `, then the send command that it prints, for those that belong in this archive; do not use Orthanc's "Resubmit", which skips images`
}

// advicePattern matches the advice. Its group is the command.
var advicePattern = regexp.MustCompile(`run (\S+ verify \S+ --since \d+d)` + purpose)

// FindPluginCommand returns the command of a plugin's advice in a text, to which the address of that
// instance can be added. It returns "" if the text has no advice.
func FindPluginCommand(text string) string {
	if match := advicePattern.FindStringSubmatch(text); match != nil {
		return match[1]
	}
	return ""
}
