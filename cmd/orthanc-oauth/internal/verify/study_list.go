package verify

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

var orthancIDPattern = regexp.MustCompile(`^(?i)([0-9a-f]{8}-){4}[0-9a-f]{8}$`)

// These say what is wrong with a line. None quotes it, because it can contain patient data.
const (
	faultUnknown = "no study of this Orthanc has that ID, UID or accession number; check whether the spreadsheet has removed leading zeros " +
		"or rounded a long number, and give --column NAME if the first line is a heading"
	faultSeveralPatients = "Orthanc has that UID or accession number under several patients; write Orthanc's ID of the right study instead"
	faultMayLackZeros    = "another patient has that accession number with leading zeros, which a spreadsheet removes; write the study's UID instead"
	faultAboveHeading    = "a study is named above the heading"
	faultEmptyCell       = "the column is empty"
	faultEncoding        = "a character is not in UTF-8; save the file as CSV UTF-8"
	faultExtraCells      = "there are more cells than in the heading; put a cell that contains the separator into quotation marks"
	faultQuotes          = "a quotation mark is misplaced"
)

// StudyList has the studies that a file names, by Orthanc's ID, Study Instance UID or accession number. A nil list
// names every study.
type StudyList struct {
	path   string
	kind   columnKind
	byName map[string]*listEntry
	faults map[int]string // It has the faults of the file's form, by line.
}

// listEntry is one value of the file.
type listEntry struct {
	lines      []int
	titleLines []int           // These lines are above the heading, and so must name no study.
	patients   map[string]bool // Orthanc has a study with this name under these patients.
	// paddedPatients have a study whose accession number is this name after leading zeros.
	paddedPatients []string
}

func (l *StudyList) entry(name string) *listEntry {
	if orthancIDPattern.MatchString(name) {
		name = strings.ToLower(name)
	}
	if l.byName[name] == nil {
		l.byName[name] = &listEntry{patients: map[string]bool{}}
	}
	return l.byName[name]
}

// find reports whether the list names a study, and notes its patient.
func (l *StudyList) find(s study) (isNamed bool) {
	if l == nil {
		return true
	}
	patient := cmp.Or(s.PatientMainDicomTags.PatientID, s.ID) // Studies without a patient ID may belong to anybody.
	names := []string{s.ID}
	if l.kind != accessionColumn {
		names = append(names, s.MainDicomTags.StudyInstanceUID)
	}
	if l.kind != uidColumn {
		number := strings.TrimSpace(s.MainDicomTags.AccessionNumber)
		names = append(names, number)
		if entry := l.byName[strings.TrimLeft(number, "0")]; entry != nil && l.byName[number] == nil && strings.Trim(number, "0123456789") == "" {
			entry.paddedPatients = append(entry.paddedPatients, patient)
		}
	}
	for _, name := range names {
		if entry := l.byName[name]; entry != nil {
			entry.patients[patient] = true
			isNamed = true
		}
	}
	return isNamed
}

// checkFound fails unless each line has named the studies of exactly one patient. Its error has all bad lines.
func (l *StudyList) checkFound() error {
	if l == nil {
		return nil
	}
	faults := maps.Clone(l.faults)
	for _, entry := range l.byName {
		for _, line := range entry.lines {
			if len(entry.patients) == 0 {
				faults[line] = faultUnknown
			} else if len(entry.patients) > 1 {
				faults[line] = faultSeveralPatients
			} else if slices.ContainsFunc(entry.paddedPatients, func(patient string) bool { return !entry.patients[patient] }) {
				faults[line] = faultMayLackZeros
			}
		}
		for _, line := range entry.titleLines {
			if len(entry.patients) > 0 {
				faults[line] = faultAboveHeading
			}
		}
	}
	if len(faults) == 0 {
		return nil
	}
	linesByFault := map[string][]int{}
	for _, line := range slices.Sorted(maps.Keys(faults)) {
		linesByFault[faults[line]] = append(linesByFault[faults[line]], line)
	}
	var errs []error
	for _, fault := range slices.Sorted(maps.Keys(linesByFault)) {
		errs = append(errs, fmt.Errorf("%s of %s: %s", formatLines(linesByFault[fault]), l.path, fault))
	}
	count := fmt.Sprintf("%d bad lines", len(faults))
	if len(faults) == 1 {
		count = "1 bad line"
	}
	return errors.Join(append(errs, fmt.Errorf("%s has %s, so no study was compared or sent; correct the file", l.path, count))...)
}

// formatLines formats sorted line numbers, as in "lines 2, 3, 7 to 90".
func formatLines(lines []int) string {
	if len(lines) == 1 {
		return "line " + strconv.Itoa(lines[0])
	}
	var parts []string
	for len(lines) > 0 {
		run := 1
		for run < len(lines) && lines[run] == lines[0]+run {
			run++
		}
		if run < 3 {
			run = 1
			parts = append(parts, strconv.Itoa(lines[0]))
		} else {
			parts = append(parts, fmt.Sprintf("%d to %d", lines[0], lines[run-1]))
		}
		lines = lines[run:]
	}
	return "lines " + strings.Join(parts, ", ")
}
