package verify

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"unicode"

	"orthanc-oauth/internal/util/textfile"
)

var (
	orthancIDPattern = regexp.MustCompile(`^(?i)([0-9a-f]{8}-){4}[0-9a-f]{8}$`)
	lineEndPattern   = regexp.MustCompile(`\r\n?|\n`)
)

// StudyList has the studies that a file names, by Orthanc's ID or by Study Instance UID. A nil list
// names every study.
type StudyList struct {
	path    string
	entries []*listEntry // They are in the order of the file.
	byName  map[string]*listEntry
}

type listEntry struct {
	line    int
	studies int // This many of Orthanc's studies have the name.
}

// ReadStudyList reads a file with one study on each line. Its errors quote no line, because that can
// contain patient data.
func ReadStudyList(path string) (*StudyList, error) {
	content, err := os.ReadFile(path) //nolint:gosec // The operator names the file.
	if err != nil {
		return nil, err
	}
	list := &StudyList{path: path, byName: map[string]*listEntry{}}
	for i, line := range lineEndPattern.Split(string(textfile.Decode(content)), -1) {
		name := strings.TrimFunc(line, isPadding)
		switch {
		case name == "":
			continue
		case orthancIDPattern.MatchString(name):
			name = strings.ToLower(name)
		case !queryableUID.MatchString(name) || !strings.Contains(name, "."):
			return nil, fmt.Errorf("line %d of %s is neither an Orthanc ID nor a Study Instance UID; save it as UTF-8 text with one study on each line, and remove headings, notes and other columns", i+1, path)
		}
		if list.byName[name] == nil {
			list.byName[name] = &listEntry{line: i + 1}
			list.entries = append(list.entries, list.byName[name])
		}
	}
	if len(list.entries) == 0 {
		return nil, fmt.Errorf("%s names no study; write one Orthanc ID or Study Instance UID on each line", path)
	}
	return list, nil
}

// isPadding reports whether editors and spreadsheets put a character around a value. The category Cf
// has the invisible ones.
func isPadding(r rune) bool {
	return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) || strings.ContainsRune(`"',;`, r)
}

// find reports whether the list names a study, and counts it. It must be called once for each study.
func (l *StudyList) find(s study) (isNamed bool) {
	if l == nil {
		return true
	}
	for _, name := range []string{s.ID, s.MainDicomTags.StudyInstanceUID} {
		if entry := l.byName[name]; entry != nil {
			entry.studies++
			isNamed = true
		}
	}
	return isNamed
}

// checkFound fails unless each line has named exactly one study.
func (l *StudyList) checkFound() error {
	if l == nil {
		return nil
	}
	for _, entry := range l.entries {
		switch {
		case entry.studies == 0:
			return fmt.Errorf("line %d of %s names no study of this Orthanc; correct or remove that line", entry.line, l.path)
		case entry.studies > 1:
			return fmt.Errorf("line %d of %s is a UID that Orthanc has under %d patients; replace it with Orthanc's ID of the right study", entry.line, l.path, entry.studies)
		}
	}
	return nil
}
