package transfers

import (
	"encoding/json"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"orthanc-oauth/internal/datapath/problem"
	"orthanc-oauth/tokens/provider"
)

// ErrorText captures an archive's own explanation of a response: the Warning headers and the
// beginning of the body. The text may name a patient. A nil ErrorText is empty.
type ErrorText struct {
	warnings []string
	body     []byte
}

// maxErrorTextBytes limits the captured body. It is enough for any error message, but covers only
// the first instances of a long STOW response.
const maxErrorTextBytes = 8 << 10

// NewErrorText starts capturing the text of a response with this header. It returns nil if the body
// is compressed.
func NewErrorText(h http.Header) *ErrorText {
	if coding := h.Get("Content-Encoding"); coding != "" && coding != "identity" {
		return nil
	}
	return &ErrorText{warnings: h.Values("Warning")}
}

// ErrorTextOf returns the text of a response that has already been read and parsed.
func ErrorTextOf(parsed provider.Words) *ErrorText {
	return &ErrorText{warnings: []string{parsed.Description}, body: []byte(parsed.Body)}
}

// Feed captures the next piece of the response body.
func (e *ErrorText) Feed(piece []byte) {
	if e != nil {
		e.body = append(e.body, piece[:min(len(piece), maxErrorTextBytes-len(e.body))]...)
	}
}

var (
	// markupPattern includes the signatures on the error pages of Apache and nginx, and the style sheet,
	// script or tag in which the captured part of a long page ends.
	markupPattern        = regexp.MustCompile(`(?s)<(?:style|script|address|!--).*?(?:</style>|</script>|</address>|-->)|<hr><center>.*?</center>|<(?:style|script)\b.*|<[^>]*>|<\w+ [\w-]+=.*`)
	jsonStringPattern    = regexp.MustCompile(`("(?:[^"\\]|\\.)*")\s*(:?)`)
	uidPattern           = regexp.MustCompile(`[0-9]+(?:\.[0-9]+){3,}`)
	warningPrefixPattern = regexp.MustCompile(`^[0-9]{3} \S+ ?`)
	whitespacePattern    = regexp.MustCompile(`\s+`)
	maxRedactedLength    = 300
)

// These patterns describe a DICOM data set in JSON or XML (PS3.18, F.2.2; PS3.19, A.1).
var (
	tagPattern          = regexp.MustCompile(`^[[:xdigit:]]{8}$`)
	xmlTagPattern       = regexp.MustCompile(`^[^>]*\btag=["'](\w+)`)
	attributeKeyPattern = regexp.MustCompile(`^(?:vr|Value|Alphabetic|Ideographic|Phonetic)$`)
	// explanationTagPattern matches Error Comment, Warning Reason, Failure Reason, and private attributes
	// other than the names of their creators.
	explanationTagPattern = regexp.MustCompile(`(?i)^(?:00000902|0008119[67]|...[13579BDF][^0]...)$`)
)

// extractSentences returns the human-readable messages in the text, joined by "; ". A message has
// at least two words, which excludes numbers, tags and identifiers. UIDs are replaced, so that a
// message that is repeated for each image appears once.
func (e *ErrorText) extractSentences() string {
	if e == nil {
		return ""
	}
	var candidates []string
	for _, warning := range e.warnings {
		candidates = append(candidates, warningPrefixPattern.ReplaceAllString(warning, ""))
	}
	text := strings.TrimSpace(string(e.body))
	if strings.HasPrefix(text, "{") || strings.HasPrefix(text, "[") {
		candidates = append(candidates, jsonTexts(text)...)
	} else {
		candidates = append(candidates, markupTexts(text)...)
	}
	var sentences []string
	for _, candidate := range candidates {
		candidate = strings.Trim(whitespacePattern.ReplaceAllString(candidate, " "), ` "`)
		if strings.Contains(candidate, " ") {
			sentences = appendOnce(sentences, uidPattern.ReplaceAllString(candidate, "(UID)"))
		}
	}
	return strings.Join(sentences, "; ")
}

// appendOnce adds a sentence. Of two sentences of which one repeats the other, only the longer one stays.
func appendOnce(sentences []string, added string) []string {
	if slices.ContainsFunc(sentences, func(earlier string) bool { return strings.Contains(earlier, added) }) {
		return sentences
	}
	sentences = slices.DeleteFunc(sentences, func(earlier string) bool { return strings.Contains(added, earlier) })
	return append(sentences, added)
}

// jsonTexts returns the string values of JSON that may be truncated, except for DICOM data.
func jsonTexts(text string) (values []string) {
	isData := false
	for _, match := range jsonStringPattern.FindAllStringSubmatch(text, -1) {
		var plain string
		_ = json.Unmarshal([]byte(match[1]), &plain) // An invalid string stays empty.
		isKey := match[2] != ""
		switch {
		case isKey && !attributeKeyPattern.MatchString(plain):
			isData = isDataTag(plain)
		case !isKey && !isData:
			values = append(values, plain)
		}
	}
	return values
}

// markupTexts returns the lines of plain text, HTML or XML, except for DICOM data.
func markupTexts(text string) (lines []string) {
	const attributeStart = "<DicomAttribute"
	for i, part := range strings.Split(text, attributeStart) {
		if i > 0 {
			if tag := xmlTagPattern.FindStringSubmatch(part); tag == nil || isDataTag(tag[1]) {
				continue
			}
			part = attributeStart + part
		}
		lines = append(lines, strings.Split(markupPattern.ReplaceAllString(part, "\n"), "\n")...)
	}
	return lines
}

// isDataTag reports whether name is the tag of a DICOM attribute that explains nothing, such as the
// character set or the patient's name.
func isDataTag(name string) bool {
	return tagPattern.MatchString(name) && !explanationTagPattern.MatchString(name)
}

// Redacted returns the messages without UIDs and without the given secrets. The result may still
// name a patient.
func (e *ErrorText) Redacted(secrets []string) string {
	sentences := e.extractSentences()
	if sentences == "" {
		return ""
	}
	return provider.NewScrubber(secrets...).Clean(sentences, maxRedactedLength)
}

// knownPhrases maps lower-case phrases that archives and their proxies write to explanations.
// Unlike the text itself, an explanation is safe to show to everybody. The table is read-only.
var knownPhrases = []struct {
	phrase      string
	explanation *problem.Problem
}{
	{"header or cookie too large", problemsByStatus[http.StatusRequestHeaderFieldsTooLarge]},
	{"header field exceeds", problemsByStatus[http.StatusRequestHeaderFieldsTooLarge]},
	{"already exists", studyProblem("an image already exists in the archive", hintDuplicate)},
	{"quota", archiveProblem("a quota of the archive is exceeded", "free up space in the archive, or raise its quota")},
	{"no space left", problemsByStatus[http.StatusInsufficientStorage]},
	{"disk full", problemsByStatus[http.StatusInsufficientStorage]},
}

// matchKnownPhrase returns the explanation of one of connectionPages, or of the first of knownPhrases
// that the text contains, or nil.
func (e *ErrorText) matchKnownPhrase() *problem.Problem {
	if explanation := e.matchConnectionPage(); explanation != nil {
		return explanation
	}
	text := strings.ToLower(e.extractSentences())
	for _, p := range knownPhrases {
		if strings.Contains(text, p.phrase) {
			return p.explanation
		}
	}
	return nil
}
