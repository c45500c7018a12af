package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/domain/rules"
	"orthanc-oauth/internal/util/sanitize"
)

// selectionHelp explains the flags that verify and send share.
const selectionHelp = `--from reads a text file with one study on each line, or a spreadsheet saved as
CSV, which may have a title and a heading. With several columns, add --column;
every row is then selected. An accession number selects all studies that have
it, which must be those of one patient. A bad line stops the command, except
that verify goes on if Orthanc only lacks a study. --study is the same as a
file with one line.

The server's settings Match and Exclude always apply; flags only narrow them.

--match and --exclude take TAG=PATTERN, where TAG is StudyDate,
ModalitiesInStudy, PatientID, PatientName, AccessionNumber or StudyDescription,
or for --match, CallingAET or CalledAET. A pattern can have the wildcards * and
?. A date can be a range, such as 20250101-20251231 or 20250101-. A study must
match each tag of --match, in any of the patterns for that tag, and no pattern
of --exclude. Case matters only if --match has a PatientID or an
AccessionNumber; --exclude also ignores accents. A PatientName in several
scripts matches in any of them. A pattern on StudyDate leaves out the studies
without a valid date. --since is about a study's last change in Orthanc, and not
about its StudyDate.

The copies that this Orthanc has anonymized are skipped. If the archive gets
only such copies, add --anonymized. If it is unclear which kind the archive
gets, the command asks for --anonymized or --anonymized=false. A copy that was
modified afterwards or uploaded is not recognized; label it, and use --label.

URL is the HTTP address of Orthanc, even if it uses a sidecar. The default is
` + apiclient.DefaultInstance + `.
` + apiclient.EnvironmentHelp

// connectionFlags are those of selectionFlags that a printed command gets from terminal.CommandLines.
var connectionFlags = []string{"user", "password-file", "token-file", "token-header", "ca-file"}

// selectingFlags are those of selectionFlags that a printed command needs to select the same studies, except --since.
var selectingFlags = []string{"all", "from", "study", "column", "label", "match", "exclude", "anonymized", "series"}

// selectionFlags holds the part of the command line that verify and send share, so that both mean the
// same studies by it.
type selectionFlags struct {
	connection apiclient.Options
	config     verify.Config
	since      string
	all        bool
	files      []string
	studies    []string
	column     string
	labels     []string
	match      []string
	exclude    []string
}

// add adds the flags to cmd. Without a default period, one of --since, --all, --from and --study is required.
func (s *selectionFlags) add(cmd *cobra.Command, defaultPeriod string, timeout time.Duration) {
	f := cmd.Flags()
	f.StringVar(&s.since, "since", defaultPeriod, "select studies that changed in this period (72h, 7d) or since this date (2027-01-31)")
	f.BoolVar(&s.all, "all", false, "select studies of any age")
	f.StringArrayVar(&s.files, "from", nil, "select the studies in `FILE`, a list or CSV file of UIDs, accession numbers or Orthanc IDs")
	f.StringArrayVar(&s.studies, "study", nil, "select the `STUDY` with this UID or Orthanc ID, or the studies with this accession number")
	f.StringVar(&s.column, "column", "", "the `heading` of the column with the studies, if the file has several columns")
	f.StringArrayVar(&s.labels, "label", nil, "select only studies with this `label`")
	f.StringArrayVar(&s.match, "match", nil, "select only studies that match `TAG=PATTERN`; can be repeated")
	f.StringArrayVar(&s.exclude, "exclude", nil, "leave out studies that match `TAG=PATTERN`; can be repeated")
	f.BoolVar(&s.config.Anonymized, "anonymized", false, "select the anonymized copies instead of the other studies")
	f.BoolVar(&s.config.BySeries, "series", false, "always query by series; without it, the command finds out whether the archive needs that")
	f.DurationVar(&s.config.Orthanc.Timeout, "timeout", timeout, "how long to wait for each request")
	s.connection.AddOrthancFlags(cmd)
	sources := []string{"since", "all", "from", "study"}
	for i, first := range sources {
		for _, second := range sources[i+1:] {
			terminal.MarkFlagsExcludeEachOther(cmd, first, second)
		}
	}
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
	if s.config.Match, err = parsePatterns("--match", s.match, rules.ParseMatch); err != nil {
		return err
	}
	if s.config.Exclude, err = parsePatterns("--exclude", s.exclude, rules.ParseExclusion); err != nil {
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
	case cmd.Flags().Changed("column") && !cmd.Flags().Changed("from"):
		return errors.New("--column requires --from")
	case len(s.studies) > 1, len(s.studies) == 1 && strings.TrimSpace(s.studies[0]) == "":
		return errors.New("--study needs exactly one study; write several into a file, and use --from")
	case len(s.studies) == 1:
		s.config.List = verify.ListOf(strings.TrimSpace(s.studies[0]))
	case cmd.Flags().Changed("from"):
		if s.config.List, err = verify.ReadStudyList(s.files[0], s.column); err != nil {
			return errors.New("--from: " + sanitize.Line(err.Error()))
		}
	case s.all:
	case s.since == "" && !cmd.Flags().Changed("since"):
		return errors.New("say which studies are meant, with --since PERIOD, --all, --from FILE or --study STUDY")
	default:
		s.config.Since, err = verify.ParseSince(s.since, time.Now())
	}
	return err
}

func parsePatterns(flag string, values []string, parse func(string) (rules.Pattern, error)) (patterns []rules.Pattern, err error) {
	var count int
	for _, value := range values {
		pattern, err := parse(value)
		if count += pattern.Len(); count > rules.MaxValues || errors.Is(err, rules.ErrTooManyValues) {
			return nil, fmt.Errorf("%s: %w", flag, rules.ErrTooManyValues)
		}
		if err != nil {
			return nil, fmt.Errorf("%s %s: %w", flag, terminal.ShellArg(value, "pattern"), err)
		}
		patterns = append(patterns, pattern)
	}
	return patterns, nil
}

// connect completes s.config with a client and a progress bar. The caller must call release.
func (s *selectionFlags) connect(cmd *cobra.Command, bar *terminal.ProgressBar) (release func(), err error) {
	client, err := s.connection.NewOrthancClient()
	if err != nil {
		return nil, err
	}
	s.config.Orthanc.Client = client
	s.config.Progress = bar.Show
	s.config.OnOutage = func(text string) {
		bar.Clear()
		terminal.PrintWrapped(cmd.ErrOrStderr(), time.Now().Format(time.TimeOnly)+"  ", text)
	}
	return client.HTTP.CloseIdleConnections, nil
}

// commandFor returns the command with this name for the same studies. The period begins at since, if that is known,
// because one such as 7d would have moved on and would skip studies. A repeat of cmd itself keeps its other flags
// too, except that it asks before it sends.
func (s *selectionFlags) commandFor(cmd *cobra.Command, name string, since time.Time) string {
	words := []string{name, s.config.Server}
	if !since.IsZero() {
		words = append(words, "--since", since.UTC().Format(time.RFC3339))
	} else if s.config.List == nil && !s.all {
		words = append(words, "--since", s.since)
	}
	words = append(words, repeatFlags(cmd, func(flag string) bool {
		isOwn := flag != "since" && flag != "yes" && !slices.Contains(connectionFlags, flag)
		return slices.Contains(selectingFlags, flag) || isOwn && name == cmd.Name()
	})...)
	return terminal.CommandLines(cmd.OutOrStdout(), words)[0]
}

// printRepeat prints the command that repeats cmd for the same studies.
func (s *selectionFlags) printRepeat(cmd *cobra.Command, out io.Writer, since time.Time) {
	fmt.Fprintf(out, "\nTo repeat this command for the same studies, run:\n  %s\n", s.commandFor(cmd, cmd.Name(), since))
}

// repeatFlags returns the selected flags of the command line.
func repeatFlags(cmd *cobra.Command, isSelected func(name string) bool) (words []string) {
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		values := []string{flag.Value.String()}
		if list, isList := flag.Value.(pflag.SliceValue); isList {
			values = list.GetSlice()
		}
		for _, value := range values {
			switch {
			case !isSelected(flag.Name):
			case flag.NoOptDefVal == "":
				words = append(words, "--"+flag.Name, value)
			case value == flag.NoOptDefVal:
				words = append(words, "--"+flag.Name)
			default: // An optional value needs the equals sign.
				words = append(words, "--"+flag.Name+"="+value)
			}
		}
	})
	return words
}
