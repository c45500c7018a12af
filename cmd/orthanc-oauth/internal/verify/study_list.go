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

	"orthanc-oauth/internal/util/wording"
)

var orthancIDPattern = regexp.MustCompile(`^(?i)([0-9a-f]{8}-){4}[0-9a-f]{8}$`)

// maxNamedRanges is how many lines, or ranges of lines, an error names for one fault.
const maxNamedRanges = 50

// These say what is wrong with a line. None quotes it, because it can contain patient data.
const (
	faultUnknown = "no study of this Orthanc has that ID, UID or accession number; check whether the spreadsheet has removed leading zeros " +
		"or rounded a long number, and give --column NAME if the first line is a heading"
	faultUnknownLetters  = "no study of this Orthanc has that value, which has other letters than ASCII; save the file as CSV UTF-8, and give --column NAME if the first line is a heading"
	faultSeveralPatients = "Orthanc has that UID or accession number under several patients; write Orthanc's ID of the right study instead"
	faultMayLackZeros    = "another patient has that accession number with leading zeros, which a spreadsheet removes; write the study's UID instead"
	faultAboveHeading    = "a study is named above the heading"
	faultEmptyCell       = "the column is empty"
	faultCellCount       = "there are more cells than in the heading, or fewer than in the other rows; put a cell that contains the separator into quotation marks"
	faultQuotes          = "a quotation mark is misplaced"
	faultHiddenRows      = "a quotation mark begins a cell that seems to contain further rows; remove that mark and the one that ends the cell"
	faultLongRow         = "the row is longer than 1 MB, or a quotation mark is not closed"
)

// StudyList has the studies that a file names, by Orthanc's ID, Study Instance UID or accession number. A nil list
// names every study.
type StudyList struct {
	path        string // It is empty for ListOf.
	kind        columnKind
	headingLine int // The lines above it must name no study.
	rowCount    int // It counts the rows below the heading.
	lastLine    int
	byName      map[string]*listEntry
	faults      map[int]string // It has the faults of the file's form, by line.

	patients         map[string]bool // The list has an accession number of each of these patients.
	unmatchedNumbers int             // It counts the entries with mayBeNumber that have no patient yet.
	leftOut          []omission
}

// listEntry is one value of the file.
type listEntry struct {
	lines              []int
	mayBeNumber        bool   // It is below the heading, and may be an accession number.
	patient            string // Orthanc has a study with this name under this patient.
	hasSeveralPatients bool
	// paddedPatients have a study whose accession number is this name after leading zeros.
	paddedPatients []string
}

// omission is an entry or a study of the list that is not selected, and still gets a row in the report.
type omission struct{ uid, accessionNumber, date, state string }

// ListOf returns the list of a file with only this line.
func ListOf(name string) *StudyList {
	l := &StudyList{byName: map[string]*listEntry{}, patients: map[string]bool{}}
	l.add(name, 1)
	return l
}

func (l *StudyList) add(name string, line int) {
	if orthancIDPattern.MatchString(name) {
		name = strings.ToLower(name)
	}
	entry := l.byName[name]
	if entry == nil {
		entry = &listEntry{}
		l.byName[strings.Clone(name)] = entry // The name would keep its whole row in memory.
	}
	entry.lines = append(entry.lines, line)
	mayBeNumber := l.kind == accessionColumn || l.kind == anyColumn && !isUIDOrID(name)
	if mayBeNumber && !entry.mayBeNumber && line > l.headingLine {
		entry.mayBeNumber = true
		l.unmatchedNumbers++
	}
}

// find reports whether the list names a study, and notes its patient. It can be called again for the same study.
func (l *StudyList) find(s study) (isNamed bool) {
	if l == nil {
		return true
	}
	isNamed = l.match(s.ID, s.patient())
	if l.kind != accessionColumn && l.match(s.MainDicomTags.StudyInstanceUID, s.patient()) {
		isNamed = true
	}
	return l.findNumber(s.MainDicomTags.AccessionNumber, s.patient()) || isNamed
}

// findNumber is like find, for one accession number of a study.
func (l *StudyList) findNumber(number, patient string) bool {
	if l.kind == uidColumn {
		return false
	}
	number = strings.TrimSpace(number)
	if l.match(number, patient) {
		l.patients[patient] = true
		return true
	}
	if entry := l.byName[strings.TrimLeft(number, "0")]; entry != nil && strings.Trim(number, "0123456789") == "" {
		entry.paddedPatients = append(entry.paddedPatients, patient)
	}
	return false
}

func (l *StudyList) match(name, patient string) bool {
	entry := l.byName[name]
	if entry == nil {
		return false
	}
	if entry.patient == "" && entry.mayBeNumber {
		l.unmatchedNumbers--
	}
	entry.patient = cmp.Or(entry.patient, patient)
	entry.hasSeveralPatients = entry.hasSeveralPatients || entry.patient != patient
	return true
}

// noteLeftOut notes a study that the list names, and that a rule or a flag leaves out.
func (l *StudyList) noteLeftOut(s study) {
	if l != nil {
		l.leftOut = append(l.leftOut, omission{s.MainDicomTags.StudyInstanceUID, s.MainDicomTags.AccessionNumber, s.date(), "left_out"})
	}
}

// omissions returns the studies that were left out, and then the entries that Orthanc lacks, in the order of the file.
func (l *StudyList) omissions() []omission {
	if l == nil {
		return nil
	}
	var lacking []string
	for name, entry := range l.byName {
		if entry.patient == "" && slices.Max(entry.lines) > l.headingLine {
			lacking = append(lacking, name)
		}
	}
	slices.SortFunc(lacking, func(a, b string) int { return cmp.Compare(l.byName[a].lines[0], l.byName[b].lines[0]) })
	all := slices.Grow(l.leftOut, len(lacking))
	for _, name := range lacking {
		if l.byName[name].mayBeNumber {
			all = append(all, omission{accessionNumber: name, state: "not_in_orthanc"})
		} else {
			all = append(all, omission{uid: name, state: "not_in_orthanc"})
		}
	}
	return all
}

// findFaults returns what is wrong with each line that has not named the studies of exactly one patient.
func (l *StudyList) findFaults() map[int]string {
	faults := map[int]string{}
	for name, entry := range l.byName {
		for _, line := range entry.lines {
			switch {
			case line < l.headingLine && entry.patient == "":
			case line < l.headingLine:
				faults[line] = faultAboveHeading
			case entry.patient == "" && isASCII(name):
				faults[line] = faultUnknown
			case entry.patient == "":
				faults[line] = faultUnknownLetters
			case entry.hasSeveralPatients:
				faults[line] = faultSeveralPatients
			case slices.ContainsFunc(entry.paddedPatients, func(patient string) bool { return patient != entry.patient }):
				faults[line] = faultMayLackZeros
			}
		}
	}
	maps.Copy(faults, l.faults)
	return faults
}

// checkFound returns an error that names the bad lines, if there are any. The other lines can still be compared if
// the only fault is that Orthanc lacks studies, and nothing is to be sent.
func (l *StudyList) checkFound(isForSending bool) (canGoOn bool, err error) {
	if l == nil {
		return true, nil
	}
	faults := l.findFaults()
	if len(faults) == 0 {
		return true, nil
	}
	linesByFault := map[string][]int{}
	for _, line := range slices.Sorted(maps.Keys(faults)) {
		linesByFault[faults[line]] = append(linesByFault[faults[line]], line)
	}
	canGoOn = !isForSending && len(linesByFault[faultUnknown])+len(linesByFault[faultUnknownLetters]) == len(faults)
	switch fault := faults[1]; {
	case l.path != "":
	case fault == faultUnknown, fault == faultUnknownLetters:
		return canGoOn, errors.New("--study: no study of this Orthanc has that ID, UID or accession number; an Orthanc ID must be complete")
	default:
		return canGoOn, errors.New("--study: " + fault)
	}
	var errs []error
	for _, fault := range slices.Sorted(maps.Keys(linesByFault)) {
		errs = append(errs, fmt.Errorf("%s of %s: %s", formatLines(linesByFault[fault]), l.path, fault))
	}
	namesStudy := faults[l.lastLine] == faultSeveralPatients || faults[l.lastLine] == faultMayLackZeros
	if len(faults) == 1 && faults[l.lastLine] != "" && !namesStudy && l.rowCount > 1 {
		errs = append(errs, errors.New("only the last row is bad, so it may be a total; if it is, delete it"))
	}
	outcome := "so no study was compared or sent; correct the file"
	if canGoOn {
		outcome = "which could not be checked; send refuses the file until it is corrected"
	}
	return canGoOn, errors.Join(append(errs, fmt.Errorf("%s has %s, %s", l.path, wording.Count(len(faults), "bad line", "bad lines"), outcome))...)
}

// formatLines formats sorted line numbers, as in "lines 2, 3, 7 to 90".
func formatLines(lines []int) string {
	if len(lines) == 1 {
		return "line " + strconv.Itoa(lines[0])
	}
	var parts []string
	for len(lines) > 0 && len(parts) < maxNamedRanges {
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
	if len(lines) > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", len(lines)))
	}
	return "lines " + strings.Join(parts, ", ")
}
