package rules

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

const (
	dateTag       = "StudyDate"
	modalitiesTag = "ModalitiesInStudy"
	nameTag       = "PatientName"
	callingTag    = "CallingAET"
	calledTag     = "CalledAET"
	dateLayout    = "20060102"
	quotes        = `'"‘’“”„«»`
)

// MaxValues limits the values in the patterns of a configuration or a command line, because each takes about 5 KB.
const MaxValues = 20_000

var (
	// ErrTooManyValues is the error for more than MaxValues.
	ErrTooManyValues = fmt.Errorf("the patterns have more than %d values in all; use wildcards, or give verify and send a list with --from", MaxValues)
	// ErrNotUTF8 is the error for a pattern whose intended letters are lost.
	ErrNotUTF8 = errors.New("the pattern is not valid UTF-8; save its file as UTF-8, or write ? for each special character; " + questionMarkCaveat)
)

// tag is an attribute by which studies can be selected.
type tag struct {
	name   string
	source source // All values of a study are known once this has been read.
	number string // A file has the value under this key.
	// parse returns the test for one alternative of a pattern.
	parse        func(text string, ignoresCase bool) (func(value string) bool, error)
	separators   string // These characters separate the alternatives. DICOM's is the backslash.
	ignoresCase  bool
	isFreeText   bool // Any pattern is valid, so only the studies can show that one is misspelt.
	isIdentifier bool // A value names a particular patient or study.
}

// tags is read-only. Orthanc derives the ID of a study from its PatientID, so all files have that of the index.
var tags = [...]tag{
	{name: dateTag, source: fromFiles, number: "0008,0020", parse: parseDates, separators: `\,;`},
	{name: modalitiesTag, source: fromSeries, parse: parseModality, separators: `\,;|/ `, ignoresCase: true},
	{name: "PatientID", source: fromIndex, number: "0010,0020", parse: parseIdentifier, separators: `\`, isFreeText: true, isIdentifier: true},
	{name: nameTag, source: fromFiles, number: "0010,0010", parse: parseName, separators: `\`, ignoresCase: true, isFreeText: true},
	{name: "AccessionNumber", source: fromFiles, number: "0008,0050", parse: parseIdentifier, separators: `\`, isFreeText: true, isIdentifier: true},
	{name: "StudyDescription", source: fromFiles, number: "0008,1030", parse: parseText, separators: `\`, ignoresCase: true, isFreeText: true},
	{name: callingTag, source: fromMetadata, parse: parseIdentifier, separators: `\`, ignoresCase: true},
	{name: calledTag, source: fromMetadata, parse: parseIdentifier, separators: `\`, ignoresCase: true},
}

var (
	// dateRangePattern matches a date or a range. A date may have hyphens, as in 2025-01-31.
	dateRangePattern    = regexp.MustCompile(`^(\d{8}|\d{4}-\d\d-\d\d)?(-?)(\d{8}|\d{4}-\d\d-\d\d)?$`)
	dateWildcardPattern = regexp.MustCompile(`^([\d?]{8}|[\d?]{0,8}(\*[\d?]{0,8})+)$`)
	modalityPattern     = regexp.MustCompile(`^[A-Za-z0-9_*?]+$`)
	// foreignPattern matches what can only be a list, a regular expression or SQL. *Head, neck* and *50% dose* are none of these.
	foreignPattern = regexp.MustCompile(`\*\s*[|,;]+\s*\*|^\|\*|^\^?\.\*|^%.*%$`)
)

// Pattern is one value of Match or Exclude, or of their flags.
type Pattern struct {
	tag          *tag
	text         string
	isExclusion  bool
	source       source // The pattern can be said not to match once this has been read; see sourceFor.
	alternatives []alternative
}

// alternative is one of the values that a pattern lists.
type alternative struct {
	text string
	test func(value string) bool
}

// ParseMatch parses a value of Match, which has the form TAG=PATTERN. No error of this package repeats a
// pattern, because it may name a patient.
func ParseMatch(text string) (Pattern, error) { return parsePattern(text, false) }

// ParseExclusion parses a value of Exclude. It ignores case and accents in every tag's value, because an
// exclusion that fails sends patient data.
func ParseExclusion(text string) (Pattern, error) { return parsePattern(text, true) }

func parsePattern(text string, isExclusion bool) (Pattern, error) {
	name, value, _ := strings.Cut(text, "=")
	name = strings.TrimSpace(name)
	i := slices.IndexFunc(tags[:], func(t tag) bool { return strings.EqualFold(t.name, name) })
	if i < 0 {
		return Pattern{}, errors.New("expected TAG=PATTERN, where TAG is StudyDate, ModalitiesInStudy, PatientID, PatientName, AccessionNumber, StudyDescription, CallingAET or CalledAET")
	}
	p := Pattern{tag: &tags[i], text: strings.TrimSpace(value), isExclusion: isExclusion, source: tags[i].source}
	if isExclusion && p.tag.isFreeText && strings.ContainsFunc(p.text, func(r rune) bool { return r > unicode.MaxASCII }) {
		p.source = fromBytes + source(i)
	}
	if strings.ContainsRune(p.text, utf8.RuneError) {
		return Pattern{}, ErrNotUTF8
	}
	if strings.ContainsFunc(p.text, unicode.IsControl) {
		return Pattern{}, errors.New(`the pattern contains a control character, such as a tab; give each value a pattern of its own, or in JSON, separate them with \\`)
	}
	if isExclusion && p.tag.source == fromMetadata {
		return Pattern{}, fmt.Errorf("%s cannot exclude studies, because Orthanc forgets it when a study is modified; match the titles that belong in the archive instead", p.tag.name)
	}
	if strings.Trim(p.text, quotes+"=") != p.text {
		return Pattern{}, errors.New("the pattern begins or ends with a quotation mark or an equals sign; remove it, or write ? in its place; " + questionMarkCaveat)
	}
	if slices.ContainsFunc(tags[:], func(t tag) bool { return t.isAssignedIn(p.text) }) {
		return Pattern{}, errors.New("the pattern contains a second TAG=PATTERN; give each one a string or a flag of its own")
	}
	for text := range strings.FieldsFuncSeq(p.text, func(r rune) bool { return strings.ContainsRune(p.tag.separators, r) }) {
		if len(p.alternatives) == MaxValues {
			return Pattern{}, ErrTooManyValues
		}
		text = strings.TrimSpace(text)
		test, err := p.parseAlternative(norm.NFC.String(text)) // macOS can store an accent apart from its letter.
		if err != nil {
			return Pattern{}, err
		}
		p.alternatives = append(p.alternatives, alternative{text, test})
	}
	if len(p.alternatives) == 0 {
		return Pattern{}, fmt.Errorf("the pattern is missing; write %s=PATTERN", p.tag.name)
	}
	if isExclusion && p.tag.isFreeText {
		if err := p.checkExclusionSyntax(); err != nil {
			return Pattern{}, err
		}
	}
	return p, nil
}

// isAssignedIn reports whether a text has the tag's name and an equals sign.
func (t tag) isAssignedIn(text string) bool {
	return strings.Contains(strings.ToLower(strings.ReplaceAll(text, " ", "")), strings.ToLower(t.name)+"=")
}

func (p Pattern) parseAlternative(text string) (func(string) bool, error) {
	test, err := p.tag.parse(text, p.isExclusion || p.tag.ignoresCase)
	if err != nil || !p.isExclusion || !p.tag.isFreeText {
		return test, err
	}
	// Folding can change the number of letters, on which ? depends, so the value is tested in both forms.
	testFolded, err := p.tag.parse(fold(text), true)
	return func(value string) bool { return test(value) || testFolded(fold(value)) }, err
}

// String returns the pattern in the form TAG=PATTERN.
func (p Pattern) String() string { return p.tag.name + "=" + p.text }

// Equal reports whether two patterns are written alike, and are of the same kind.
func (p Pattern) Equal(other Pattern) bool {
	return p.tag == other.tag && p.text == other.text && p.isExclusion == other.isExclusion
}

// Tag returns the name of the pattern's tag.
func (p Pattern) Tag() string { return p.tag.name }

// Len counts the values that the pattern lists.
func (p Pattern) Len() int { return len(p.alternatives) }

// IsExclusion reports whether the pattern comes from ParseExclusion.
func (p Pattern) IsExclusion() bool { return p.isExclusion }

// Split returns a pattern for each of the values that the pattern lists.
func (p Pattern) Split() (parts []Pattern) {
	for _, a := range p.alternatives {
		parts = append(parts, Pattern{tag: p.tag, text: a.text, isExclusion: p.isExclusion, source: p.source, alternatives: []alternative{a}})
	}
	return parts
}

// IsIdentifier reports whether the pattern names patients or studies without a wildcard.
func (p Pattern) IsIdentifier() bool { return p.tag.isIdentifier && !strings.ContainsAny(p.text, "*?") }

// Matches reports whether the pattern matches one of the values of a study that have been read.
func (p Pattern) Matches(study *Study) bool {
	return slices.ContainsFunc(p.valuesOf(study), func(value string) bool {
		return slices.ContainsFunc(p.alternatives, func(a alternative) bool { return a.test(value) })
	})
}

// AlmostMatches reports whether the pattern does not match a study, although a value contains its letters and
// digits, as RES502 does those of RES-*.
func (p Pattern) AlmostMatches(study *Study) bool {
	text := lettersAndDigits(p.text)
	contains := func(value string) bool { return strings.Contains(lettersAndDigits(value), text) }
	return p.tag.isFreeText && text != "" && slices.ContainsFunc(p.valuesOf(study), contains) && !p.Matches(study)
}

// sourceFor returns what has to be read before the pattern can be said not to match a study. The index has only
// the tags of the first file. A match relies on them, or it would read the files of every other study.
func (p Pattern) sourceFor(study *Study) source {
	if !p.isExclusion && len(study.values[fromIndex][p.tag.name]) > 0 {
		return fromIndex
	}
	return p.source
}

func (p Pattern) valuesOf(study *Study) []string {
	values := study.values[fromIndex][p.tag.name]
	from := p.sourceFor(study)
	if from != fromIndex {
		values = slices.Concat(values, study.values[from][p.tag.name])
	}
	if from >= fromBytes {
		values = append(values, study.values[fromFiles][p.tag.name]...)
	}
	if len(values) == 0 && p.tag.name != dateTag {
		return []string{""} // The pattern * also matches a study without the tag.
	}
	return values
}

// plainLetters replaces the letters that Unicode does not divide into a base and an accent.
var plainLetters = strings.NewReplacer("ı", "i", "ø", "o", "ł", "l", "đ", "d", "ß", "ss", "æ", "ae", "œ", "oe")

// fold removes case and accents.
func fold(text string) string {
	withoutAccents := strings.Map(func(r rune) rune {
		if isAccent := r >= '\u0300' && r <= '\u036f'; isAccent {
			return -1
		}
		return r
	}, norm.NFD.String(strings.ToLower(text)))
	return norm.NFC.String(plainLetters.Replace(withoutAccents))
}

func lettersAndDigits(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return r
		}
		return -1
	}, fold(text))
}

func parseWildcards(text string, ignoresCase bool) (func(string) bool, error) {
	flags := "(?s)"
	if ignoresCase {
		flags = "(?is)"
	}
	expression, err := regexp.Compile(flags + "^" + strings.NewReplacer(`\*`, ".*", `\?`, ".").Replace(regexp.QuoteMeta(text)) + "$")
	if err != nil {
		return nil, errors.New("the pattern is too long") // The compiler's error would quote it.
	}
	return expression.MatchString, nil
}

// parseText refuses a pattern in another syntax, which would match nothing.
func parseText(text string, ignoresCase bool) (func(string) bool, error) {
	if foreignPattern.MatchString(text) {
		return nil, errors.New("the only wildcards are * and ?, as in *PHANTOM*; give each further value a pattern of its own")
	}
	return parseWildcards(text, ignoresCase)
}

// parseName tests the whole name, and each of its groups. DICOM adds a group for each further script, as in Yamada^Tarou=山田^太郎.
func parseName(text string, ignoresCase bool) (func(string) bool, error) {
	text = cleanName(text)
	test, err := parseText(text, ignoresCase)
	if err != nil {
		return nil, err
	}
	// DICOM takes DOE for DOE^, so the pattern DOE^* matches both.
	isOpenEnded := strings.HasSuffix(text, "^*")
	isMatch := func(group string) bool { return group != "" && (test(group) || isOpenEnded && test(group+"^")) }
	return func(name string) bool {
		clean := cleanName(name)
		groups := strings.Split(clean, "=")
		firstTwo := strings.Join(groups[:min(len(groups), 2)], "=")
		return test(name) || test(clean) || test(firstTwo) || slices.ContainsFunc(slices.Concat(groups, strings.Split(name, "=")), isMatch)
	}, nil
}

// cleanName removes the spaces around components, and the empty components and groups at the end, as in DOE^JANE^^^==.
func cleanName(name string) string {
	groups := strings.Split(name, "=")
	for i, group := range groups {
		components := strings.Split(group, "^")
		for j, component := range components {
			components[j] = strings.TrimSpace(component)
		}
		groups[i] = strings.TrimRight(strings.Join(components, "^"), "^")
	}
	return strings.TrimRight(strings.Join(groups, "="), "=")
}

// parseIdentifier refuses the syntax of lists, SQL and regular expressions, which would match nothing.
func parseIdentifier(text string, ignoresCase bool) (func(string) bool, error) {
	if strings.ContainsAny(text, ",;|%[]{}") || strings.HasPrefix(text, "^") || strings.HasSuffix(text, "$") {
		return nil, errors.New("the only wildcards are * and ?; give each further value a pattern of its own, and write ? for any of , ; | % [ ] { } ^ $. " +
			"A " + questionMarkCaveat)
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
