package report

import (
	"slices"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/app/admin"
)

// An instance describes the situation of its servers itself. Version 1.3.0 and older do not, so the
// reports fall back to the other fields if there is no notice.

// addSituation adds the notices of an instance.
func (s *reportScreen) addSituation(url string, situation []admin.Notice) {
	for _, n := range situation {
		shown := s.addNotice(url, n.Text, n.Advice)
		shown.listCommand = s.withAddress(n.ListCommand, url)
		shown.commands = nil
		for _, command := range n.Commands {
			shown.commands = append(shown.commands, s.withAddress(command, url))
		}
	}
}

// withAddress makes a command reach the same instance as the report.
func (s *reportScreen) withAddress(command, url string) string {
	if command == "" || s.hasSeveralInstances || url == apiclient.DefaultInstance {
		return command
	}
	return command + " " + terminal.ShellArg(url, "url")
}

// situationLines returns one line for each notice, for output that is not a terminal.
func situationLines(situation []admin.Notice) (lines []string) {
	for _, n := range situation {
		lines = append(lines, JoinNonEmpty(". Details: ", n.String(), n.Detail))
	}
	return lines
}

// unexplainedReasons returns the reasons that no notice stands for.
func unexplainedReasons(reasons []string, situation []admin.Notice) []string {
	return slices.DeleteFunc(slices.Clone(reasons), func(reason string) bool {
		return slices.ContainsFunc(situation, func(n admin.Notice) bool { return slices.Contains(n.Reasons, reason) })
	})
}

// hasNotice reports whether a server has a notice of the given kind.
func hasNotice(situation []admin.Notice, server string, kind admin.NoticeKind) bool {
	return slices.ContainsFunc(situation, func(n admin.Notice) bool { return n.Kind == kind && slices.Contains(n.Servers, server) })
}
