package report

import (
	"io"
	"slices"
	"strings"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// reportScreen is a report about one or more instances, for a person at a terminal. It prints a
// problem once, however many instances have it, and names instances only if several were asked.
type reportScreen struct {
	*terminal.Page
	hasSeveralInstances bool
	pending             []notice
	shownFixes          []string
}

// notice is a problem or a remark that one or more instances have in common.
type notice struct {
	diagnosis.Notice
	instances []string
}

func newReportScreen(w io.Writer, instanceCount int) *reportScreen {
	return &reportScreen{Page: terminal.NewPage(w), hasSeveralInstances: instanceCount > 1}
}

// instanceCell returns the cell of the column INSTANCE. An empty column is not shown.
func (s *reportScreen) instanceCell(url string) string {
	if s.hasSeveralInstances {
		return url
	}
	return ""
}

// checkResponded reports whether the instance responded, and adds a notice if it did not.
func (s *reportScreen) checkResponded(header apiclient.ResultHeader) bool {
	if header.Error != "" {
		text := header.FailureLabel()
		if !s.hasSeveralInstances { // The address may be a default that the user has not seen.
			text += " (" + header.URL + ")"
		}
		s.addText(header.URL, text+": "+header.Error)
	}
	return header.Error == ""
}

// addText records a notice that has no advice of its own, but may mention commands.
func (s *reportScreen) addText(url, text string, mentions ...hint.Command) {
	s.addNotices(url, diagnosis.Notice{Text: wording.Capitalize(text), Mentions: mentions})
}

// addNotices records notices for the next call of flushNotices. Those with different commands stay apart,
// because each instance can need another period for verify.
func (s *reportScreen) addNotices(url string, notices ...diagnosis.Notice) {
	for _, n := range withoutRepeatedCommands(notices) {
		i := slices.IndexFunc(s.pending, func(other notice) bool {
			return other.Text == n.Text && other.Advice == n.Advice && slices.EqualFunc(other.Commands, n.Commands, slices.Equal)
		})
		if i < 0 {
			i = len(s.pending)
			s.pending = append(s.pending, notice{})
		}
		s.pending[i] = notice{n, appendIfNew(s.pending[i].instances, url)}
	}
}

// flushNotices adds the recorded notices to the page, the good news last.
func (s *reportScreen) flushNotices() {
	goodNews := filter(s.pending, notice.isGoodNews)
	for _, n := range append(slices.DeleteFunc(s.pending, notice.isGoodNews), goodNews...) {
		s.AddParagraph(s.textOf(n))
		s.AddDetail(n.instancesLabel(), s.instanceCell(strings.Join(n.instances, ", ")))
		s.addAdvice(s.Advise(n.Remedy, n.instances...), n.NoAction)
		for _, command := range n.Commands {
			s.AddCommand(command, n.instances...)
		}
		if n.ListCommand != nil {
			s.AddDetail("", "To list the studies:")
			s.AddCommand(n.ListCommand, n.instances...)
		}
	}
	s.pending = nil
}

// flushGoodNews adds the recorded good news and some further sentences to the page, as one block. News that
// all instances have in common does not name them.
func (s *reportScreen) flushGoodNews(instanceCount int, more []string) {
	isPlainGoodNews := func(n notice) bool { return n.isGoodNews() && n.Advice == "" && n.ListCommand == nil }
	if len(more) > 0 || slices.ContainsFunc(s.pending, isPlainGoodNews) {
		s.StartBlock()
	}
	for _, n := range s.pending {
		if !isPlainGoodNews(n) {
			continue
		}
		s.AddLine(s.textOf(n))
		if len(n.instances) < instanceCount {
			s.AddDetail(n.instancesLabel(), strings.Join(n.instances, ", "))
		}
	}
	for _, sentence := range more {
		s.AddLine(sentence)
	}
	s.pending = slices.DeleteFunc(s.pending, isPlainGoodNews)
}

func (s *reportScreen) textOf(n notice) string {
	return s.Advise(hint.Remedy{Advice: n.Text, Mentions: n.Mentions}, n.instances...)
}

func (n notice) isGoodNews() bool { return n.Level == diagnosis.LevelOK }

func (n notice) instancesLabel() string {
	if n.IsAboutPeers() {
		return "Reported by: "
	}
	return "On:  "
}

// addAdvice adds advice to the current block, or refers to the same advice in an earlier one.
func (s *reportScreen) addAdvice(advice string, needsNoAction bool) {
	switch {
	case advice == "":
	case needsNoAction: // That is no fix.
		s.AddDetail("", wording.Capitalize(advice)+".")
	case slices.Contains(s.shownFixes, advice):
		s.AddDetail("Fix: ", "as above")
	default:
		s.shownFixes = append(s.shownFixes, advice)
		s.AddDetail("Fix: ", advice)
	}
}

// addServerProblems adds a notice for each distinct problem of an instance's servers.
func (s *reportScreen) addServerProblems(url string, servers []diagnosis.ServerStatus) {
	failing := slices.DeleteFunc(slices.Clone(servers), func(s diagnosis.ServerStatus) bool { return s.Problem == nil })
	keyOf := func(s diagnosis.ServerStatus) [3]string {
		return [3]string{s.Problem.Effect(), s.Problem.Cause, s.Problem.Advice}
	}
	for _, group := range groupBy(failing, keyOf) {
		names := distinct(group, func(s diagnosis.ServerStatus) string { return s.Name })
		p := group[0].Problem
		s.addNotices(url, diagnosis.Notice{Text: wording.Capitalize(p.Effect()) + " (" + wording.AbbreviateNames(names) + "): " + p.Cause, Remedy: p.Remedy})
	}
}

// finish writes the page, with the remaining notices at its end.
func (s *reportScreen) finish() error {
	s.flushNotices()
	return s.Print()
}

// NewInstanceTable returns a table whose first column is INSTANCE. A terminal shows that column only
// if several instances were asked.
func NewInstanceTable(w io.Writer, instanceCount int, headings ...string) *terminal.Table {
	t := terminal.NewTable(w, append([]string{"INSTANCE"}, headings...)...)
	if instanceCount == 1 {
		t.HideAtTerminal("INSTANCE")
	}
	return t
}

// groupBy groups the items that have the same key. Groups and items keep their order.
func groupBy[T any, K comparable](items []T, keyOf func(T) K) (groups [][]T) {
	indexes := map[K]int{}
	for _, item := range items {
		key := keyOf(item)
		if _, known := indexes[key]; !known {
			indexes[key] = len(groups)
			groups = append(groups, nil)
		}
		groups[indexes[key]] = append(groups[indexes[key]], item)
	}
	return groups
}

// distinct returns the different values that valueOf selects, in the order of the items.
func distinct[T any](items []T, valueOf func(T) string) []string {
	return mapItems(groupBy(items, valueOf), func(group []T) string { return valueOf(group[0]) })
}

// filter returns the items that pass a test.
func filter[T any](items []T, test func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(items), func(item T) bool { return !test(item) })
}

// mapItems returns the value that valueOf selects for each item.
func mapItems[T, V any](items []T, valueOf func(T) V) (values []V) {
	for _, item := range items {
		values = append(values, valueOf(item))
	}
	return values
}

func appendIfNew(list []string, value string) []string {
	if slices.Contains(list, value) {
		return list
	}
	return append(list, value)
}

// JoinNonEmpty joins the parts that are not empty.
func JoinNonEmpty(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), separator)
}
