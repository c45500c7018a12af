package verify

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	dateTag       = "StudyDate"
	modalitiesTag = "ModalitiesInStudy"
	dateLayout    = "20060102"
	quotes        = `'"‘’“”„«»`
)

// tag is an attribute by which studies can be selected.
type tag struct {
	name   string
	values func(study) []string
	// parse returns the test for one alternative of a pattern.
	parse       func(text string, ignoresCase bool) (func(value string) bool, error)
	separators  string // These characters separate the alternatives. DICOM's is the backslash.
	ignoresCase bool
	isFreeText  bool // Any pattern is valid, so only the studies can show that one is misspelt.
}

// tags is read-only.
var tags = []tag{
	{name: dateTag, values: func(s study) []string { return []string{s.date()} }, parse: parseDates, separators: `\,;`},
	{name: modalitiesTag, values: func(s study) []string { return s.modalities }, parse: parseModality, separators: `\,;|/ `, ignoresCase: true},
	{name: "PatientID", values: func(s study) []string { return []string{s.PatientMainDicomTags.PatientID} }, parse: parseIdentifier, separators: `\`, isFreeText: true},
	{name: "AccessionNumber", values: func(s study) []string { return []string{s.MainDicomTags.AccessionNumber} }, parse: parseIdentifier, separators: `\`, isFreeText: true},
	{name: "StudyDescription", values: func(s study) []string { return []string{s.MainDicomTags.StudyDescription} }, parse: parseWildcards, separators: `\`, ignoresCase: true, isFreeText: true},
}

var (
	// dateRangePattern matches a date or a range. A date may have hyphens, as in 2025-01-31.
	dateRangePattern    = regexp.MustCompile(`^(\d{8}|\d{4}-\d\d-\d\d)?(-?)(\d{8}|\d{4}-\d\d-\d\d)?$`)
	dateWildcardPattern = regexp.MustCompile(`^([\d?]{8}|[\d?]{0,8}(\*[\d?]{0,8})+)$`)
	modalityPattern     = regexp.MustCompile(`^[A-Za-z0-9_*?]+$`)
)

// Pattern is one value of --match or --exclude.
type Pattern struct {
	tag          tag
	text         string
	alternatives []func(value string) bool
}

// ParseMatch parses a value of --match, which has the form TAG=PATTERN.
func ParseMatch(text string) (Pattern, error) { return parsePattern(text, false) }

// ParseExclusion parses a value of --exclude. It ignores the case of every tag's value, because an
// exclusion that fails sends patient data.
func ParseExclusion(text string) (Pattern, error) { return parsePattern(text, true) }

func parsePattern(text string, ignoresCase bool) (Pattern, error) {
	name, value, _ := strings.Cut(text, "=")
	name = strings.TrimSpace(name)
	i := slices.IndexFunc(tags, func(t tag) bool { return strings.EqualFold(t.name, name) })
	if i < 0 {
		return Pattern{}, errors.New("expected TAG=PATTERN, where TAG is StudyDate, ModalitiesInStudy, PatientID, AccessionNumber or StudyDescription")
	}
	p := Pattern{tag: tags[i], text: strings.TrimSpace(value)}
	if strings.Trim(p.text, quotes+"=") != p.text {
		return Pattern{}, errors.New("the pattern begins or ends with a quotation mark or an equals sign; remove it, or write ? in its place")
	}
	for alternative := range strings.FieldsFuncSeq(p.text, func(r rune) bool { return strings.ContainsRune(p.tag.separators, r) }) {
		test, err := p.tag.parse(strings.TrimSpace(alternative), ignoresCase || p.tag.ignoresCase)
		if err != nil {
			return Pattern{}, err
		}
		p.alternatives = append(p.alternatives, test)
	}
	if len(p.alternatives) == 0 {
		return Pattern{}, fmt.Errorf("the pattern is missing; write %s=PATTERN", p.tag.name)
	}
	return p, nil
}

// String returns the pattern in the form TAG=PATTERN.
func (p Pattern) String() string { return p.tag.name + "=" + p.text }

func (p Pattern) isForModalities() bool { return p.tag.name == modalitiesTag }

func (p Pattern) matches(s study) bool {
	return slices.ContainsFunc(p.tag.values(s), func(value string) bool {
		return slices.ContainsFunc(p.alternatives, func(test func(string) bool) bool { return test(strings.TrimSpace(value)) })
	})
}

// matchesEachTag reports whether a study matches one of the patterns for each tag that has any.
func matchesEachTag(patterns []Pattern, s study) bool {
	for _, p := range patterns {
		if !slices.ContainsFunc(patterns, func(other Pattern) bool { return other.tag.name == p.tag.name && other.matches(s) }) {
			return false
		}
	}
	return true
}

func parseWildcards(text string, ignoresCase bool) (func(string) bool, error) {
	flags := "(?s)"
	if ignoresCase {
		flags = "(?is)"
	}
	expression, err := regexp.Compile(flags + "^" + strings.NewReplacer(`\*`, ".*", `\?`, ".").Replace(regexp.QuoteMeta(text)) + "$")
	if err != nil {
		return nil, errors.New("the pattern is not valid UTF-8; write ? for each special character")
	}
	return expression.MatchString, nil
}

// parseIdentifier refuses the syntax of lists, SQL and regular expressions, which would match nothing.
func parseIdentifier(text string, ignoresCase bool) (func(string) bool, error) {
	if strings.ContainsAny(text, ",;|%[]{}") || strings.HasPrefix(text, "^") || strings.HasSuffix(text, "$") {
		return nil, errors.New("the only wildcards are * and ?; repeat the option for each further value, and write ? for any of , ; | % [ ] { } ^ $")
	}
	return parseWildcards(text, ignoresCase)
}

func parseModality(text string, ignoresCase bool) (func(string) bool, error) {
	if !modalityPattern.MatchString(text) {
		return nil, errors.New("expected modalities such as CT, or MR,US")
	}
	return parseWildcards(text, ignoresCase)
}

func parseDates(text string, _ bool) (func(string) bool, error) {
	errInvalid := errors.New("expected a date such as 20250131, a range such as 20250101-20251231 or 20250101-, or a year such as 2025*")
	if strings.ContainsAny(text, "*?") && dateWildcardPattern.MatchString(text) {
		return parseWildcards(text, false)
	}
	parts := dateRangePattern.FindStringSubmatch(text)
	if parts == nil {
		return nil, errInvalid
	}
	from := strings.ReplaceAll(parts[1], "-", "")
	to := strings.ReplaceAll(parts[3], "-", "")
	isRange := parts[2] != ""
	if from+to == "" || !isRange && to != "" {
		return nil, errInvalid
	}
	if !isRange {
		to = from
	}
	from = cmp.Or(from, "00010101")
	to = cmp.Or(to, "99991231")
	if !isDate(from) || !isDate(to) || from > to {
		return nil, errInvalid
	}
	return func(date string) bool { return date >= from && date <= to }, nil
}

func isDate(text string) bool {
	_, err := time.Parse(dateLayout, text)
	return err == nil
}
