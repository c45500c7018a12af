package rules

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/japanese"
	"golang.org/x/text/encoding/korean"
	"golang.org/x/text/encoding/simplifiedchinese"
)

// This file decodes the text that Orthanc garbles. Orthanc uses only the first character set that a file names, and
// does not know Latin-9. DICOM PS3.5, section 6.1, describes the encodings.

const escape = "\x1b"

// upperSet is a character set for the bytes above 127.
type upperSet struct {
	number   string // This is the last word of its term in SpecificCharacterSet.
	sequence string // It follows the escape character, and switches to the set.
	encoding encoding.Encoding
}

var upperSets = []upperSet{
	{"100", "-A", charmap.ISO8859_1},
	{"101", "-B", charmap.ISO8859_2},
	{"109", "-C", charmap.ISO8859_3},
	{"110", "-D", charmap.ISO8859_4},
	{"144", "-L", charmap.ISO8859_5},
	{"127", "-G", charmap.ISO8859_6},
	{"126", "-F", charmap.ISO8859_7},
	{"138", "-H", charmap.ISO8859_8},
	{"148", "-M", charmap.ISO8859_9},
	{"203", "-b", charmap.ISO8859_15},
	{"166", "-T", charmap.Windows874},
	{"13", ")I", japanese.ShiftJIS},
	{"149", "$)C", korean.EUCKR},
	{"58", "$)A", simplifiedchinese.GBK},
}

// wholeSets have no escape sequences, so that further sets after them mean nothing. Orthanc decodes them.
var wholeSets = []string{"192", "GB18030", "GBK"}

// lowerSequences switch the bytes below 128 between ASCII and the Japanese sets.
var lowerSequences = []string{"(B", "(J", "$B", "$(D"}

var errUndecodable = errors.New("a value is not valid in the character set that its file declares; correct the study, or drop it and send it with Orthanc Explorer")

// declaredSets returns the last word of each term of a SpecificCharacterSet. Orthanc before 1.13 shows the backslash
// of a Japanese file as a yen sign.
func declaredSets(declaration string) (numbers []string) {
	for term := range strings.FieldsFuncSeq(strings.ToUpper(declaration), func(r rune) bool { return r == '\\' || r == '¥' }) {
		if words := strings.Fields(term); len(words) > 0 {
			numbers = append(numbers, words[len(words)-1])
		}
	}
	return numbers
}

func isGarbledByOrthanc(sets []string) bool {
	return slices.Contains(sets, "203") || len(sets) > 1 && !slices.Contains(wholeSets, sets[0])
}

// decodeValue returns as much of a value as it can, even with an error.
func decodeValue(value []byte, sets []string, isName bool) (string, error) {
	initial := encoding.Replacement // Some devices omit the sequence for the first upper set that they declare.
	for _, number := range slices.Backward(sets) {
		if i := slices.IndexFunc(upperSets, func(set upperSet) bool { return set.number == number }); i >= 0 {
			initial = upperSets[i].encoding
		}
	}
	var text strings.Builder
	lower := lowerSequences[0]
	upper := initial
	for rest := string(bytes.TrimRight(value, " \x00")); rest != ""; {
		isNext := func(sequence string) bool { return strings.HasPrefix(rest, escape+sequence) }
		length := lengthOfRun(rest)
		var decoded string // A decoder reports an invalid byte with utf8.RuneError.
		if i := slices.IndexFunc(lowerSequences, isNext); i >= 0 {
			lower = lowerSequences[i]
			length = len(escape + lower)
		} else if i := slices.IndexFunc(upperSets, func(set upperSet) bool { return isNext(set.sequence) }); i >= 0 {
			upper = upperSets[i].encoding
			length = len(escape + upperSets[i].sequence)
		} else if rest[0] >= utf8.RuneSelf {
			decoded, _ = upper.NewDecoder().String(rest[:length])
		} else if rest[0] > ' ' {
			decoded, _ = japanese.ISO2022JP.NewDecoder().String(escape + lower + rest[:length])
		} else {
			decoded = strings.ReplaceAll(rest[:length], escape, string(utf8.RuneError))
		}
		if isName && strings.ContainsAny(decoded, "^=") { // Each component begins in the initial set.
			upper = initial
		}
		text.WriteString(decoded)
		rest = rest[length:]
	}
	if strings.ContainsRune(text.String(), utf8.RuneError) {
		return text.String(), errUndecodable
	}
	return text.String(), nil
}

// lengthOfRun counts the bytes at the start of a text that are in the same set. A space or a control character stands alone.
func lengthOfRun(text string) int {
	length := 1
	for text[0] > ' ' && length < len(text) && text[length] > ' ' && text[length]/utf8.RuneSelf == text[0]/utf8.RuneSelf {
		length++
	}
	return length
}
