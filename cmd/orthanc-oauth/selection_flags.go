package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/util/sanitize"
)

// selectionHelp explains the flags that verify and send share.
const selectionHelp = `--match and --exclude take TAG=PATTERN, where TAG is StudyDate,
ModalitiesInStudy, PatientID, AccessionNumber or StudyDescription. A pattern can
have the wildcards * and ?. A date can be a range, such as 20250101-20251231 or
20250101-. A study must match each tag of --match, in any of the patterns for
that tag, and no pattern of --exclude. Case matters only if --match has a
PatientID or an AccessionNumber. --since is about a study's last change in
Orthanc, and not about its StudyDate.

The copies that this Orthanc has anonymized are skipped. If the archive gets
only such copies, add --anonymized. If it is unclear which kind the archive
gets, the command asks for --anonymized or --anonymized=false. A copy that was
modified afterwards or uploaded is not recognized; label it, and use --label.

URL is the HTTP address of Orthanc, even if it uses a sidecar. The default is
` + apiclient.DefaultInstance + `.
` + apiclient.EnvironmentHelp

// connectionFlags are those of selectionFlags that a printed command needs to reach the same Orthanc.
var connectionFlags = []string{"user", "password-file", "token-file", "token-header", "ca-file"}

// selectionFlags holds the part of the command line that verify and send share, so that both mean the
// same studies by it.
type selectionFlags struct {
	connection apiclient.Options
	config     verify.Config
	since      string
	all        bool
	files      []string
	labels     []string
	match      []string
	exclude    []string
}

// add adds the flags to cmd. Without a default period, one of --since, --all and --from is required.
func (s *selectionFlags) add(cmd *cobra.Command, defaultPeriod string, timeout time.Duration) {
	f := cmd.Flags()
	f.StringVar(&s.since, "since", defaultPeriod, "select studies that changed in this period (72h, 7d) or since this date (2027-01-31)")
	f.BoolVar(&s.all, "all", false, "select studies of any age")
	f.StringArrayVar(&s.files, "from", nil, "select the studies in `FILE`, one Orthanc ID or Study Instance UID on each line")
	f.StringArrayVar(&s.labels, "label", nil, "select only studies with this `label`")
	f.StringArrayVar(&s.match, "match", nil, "select only studies that match `TAG=PATTERN`; can be repeated")
	f.StringArrayVar(&s.exclude, "exclude", nil, "leave out studies that match `TAG=PATTERN`; can be repeated")
	f.BoolVar(&s.config.Anonymized, "anonymized", false, "select the anonymized copies instead of the other studies")
	f.BoolVar(&s.config.BySeries, "series", false, "always query by series; without it, the command finds out whether the archive needs that")
	f.DurationVar(&s.config.Orthanc.Timeout, "timeout", timeout, "how long to wait for each request")
	s.connection.AddOrthancFlags(cmd)
	terminal.MarkFlagsExcludeEachOther(cmd, "since", "all")
	terminal.MarkFlagsExcludeEachOther(cmd, "since", "from")
	terminal.MarkFlagsExcludeEachOther(cmd, "all", "from")
}

// parse completes s.config from the command line. Its errors are usage errors.
func (s *selectionFlags) parse(cmd *cobra.Command, args []string) (err error) {
	switch {
	case len(args) == 0, strings.Contains(args[0], "://"):
		return errors.New("the argument SERVER is missing; give the archive's name in Orthanc, before any URL")
	case len(args) > 1 && strings.Contains(args[len(args)-1], "="):
		return errors.New("a TAG=PATTERN has no flag; write --match or --exclude before each of them")
	case len(args) > 2:
		return fmt.Errorf("unexpected argument %s; %s takes one archive and one Orthanc, and a pattern with spaces needs quotes", terminal.QuoteUnlessSecret(args[2]), cmd.Name())
	case s.config.Orthanc.Timeout <= 0:
		return errors.New("--timeout must be longer than 0, such as 30s")
	case len(s.labels) > 1, len(s.labels) == 1 && s.labels[0] == "":
		return errors.New("--label needs exactly one label")
	case len(s.labels) == 1:
		s.config.Label = s.labels[0]
	}
	s.config.Server = args[0]
	s.config.IsKindChosen = cmd.Flags().Changed("anonymized")
	if s.config.Match, err = parsePatterns("--match", s.match, verify.ParseMatch); err != nil {
		return err
	}
	if s.config.Exclude, err = parsePatterns("--exclude", s.exclude, verify.ParseExclusion); err != nil {
		return err
	}
	if s.connection, s.config.Orthanc.BaseURL, err = s.connection.ResolveOrthanc(args[1:]); err != nil {
		return err
	}
	return s.parsePeriodOrFile(cmd)
}

func (s *selectionFlags) parsePeriodOrFile(cmd *cobra.Command) (err error) {
	switch {
	case len(s.files) > 1:
		return errors.New("--from takes one file; join the files, or run the command for each")
	case cmd.Flags().Changed("from"):
		if s.config.List, err = verify.ReadStudyList(s.files[0]); err != nil {
			return errors.New("--from: " + sanitize.Line(err.Error()))
		}
	case s.all:
	case s.since == "" && !cmd.Flags().Changed("since"):
		return errors.New("say which studies are meant, with --since PERIOD, --all or --from FILE")
	default:
		s.config.Since, err = verify.ParseSince(s.since, time.Now())
	}
	return err
}

func parsePatterns(flag string, values []string, parse func(string) (verify.Pattern, error)) (patterns []verify.Pattern, err error) {
	for _, value := range values {
		pattern, err := parse(value)
		if err != nil {
			return nil, fmt.Errorf("%s %s: %w", flag, terminal.ShellArg(value, "pattern"), err)
		}
		patterns = append(patterns, pattern)
	}
	return patterns, nil
}

// connect completes s.config with a client and a progress bar. The caller must call release.
func (s *selectionFlags) connect(bar *terminal.ProgressBar) (release func(), err error) {
	client, err := s.connection.NewOrthancClient()
	if err != nil {
		return nil, err
	}
	s.config.Orthanc.Client = client
	s.config.Progress = bar.Show
	return client.HTTP.CloseIdleConnections, nil
}

// address returns the arguments with which a printed command reaches the same Orthanc.
func (s *selectionFlags) address(cmd *cobra.Command) string {
	words := repeatFlags(cmd, func(name string) bool { return slices.Contains(connectionFlags, name) })
	if url := s.config.Orthanc.BaseURL; !apiclient.IsDefaultInstance(url) {
		words = append(words, terminal.ShellArg(url, "url"))
	}
	return strings.Join(words, " ")
}

// sendCommand returns the command that sends what is missing of the same studies.
func (s *selectionFlags) sendCommand(cmd *cobra.Command) string {
	words := []string{"send", terminal.ShellArg(s.config.Server, "server")}
	if s.config.List == nil && !s.all {
		words = append(words, "--since", terminal.ShellArg(s.since, "period"))
	}
	words = append(words, repeatFlags(cmd, func(name string) bool {
		return slices.Contains([]string{"all", "from", "label", "match", "exclude", "anonymized", "series"}, name)
	})...)
	return terminal.CommandLine(append(words, s.address(cmd))...)
}

// repeatFlags returns the selected flags of the command line, quoted for a shell.
func repeatFlags(cmd *cobra.Command, isSelected func(name string) bool) (words []string) {
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		values := []string{flag.Value.String()}
		if list, isList := flag.Value.(pflag.SliceValue); isList {
			values = list.GetSlice()
		}
		for _, value := range values {
			switch {
			case !isSelected(flag.Name):
			case flag.Value.Type() != "bool":
				words = append(words, "--"+flag.Name, terminal.ShellArg(value, "value"))
			case value == "true":
				words = append(words, "--"+flag.Name)
			default:
				words = append(words, "--"+flag.Name+"=false")
			}
		}
	})
	return words
}
