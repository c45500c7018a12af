package proxy

import (
	"encoding/json"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"orthanc-oauth/internal/app/problem"
	"orthanc-oauth/tokens/provider"
)

// ErrorText is what an archive says beside a status: its Warning fields, and how its text begins.
// The text may name a patient.
type ErrorText struct {
	warnings []string
	body     []byte
}

// maxErrorTextBytes is more than the reason of a failure takes. Of an answer that lists thousands of
// instances only the first ones are listened to.
const maxErrorTextBytes = 8 << 10

// NewErrorText returns a remark for an answer, nil where it is not written in plain text.
func NewErrorText(h http.Header) *ErrorText {
	if coding := h.Get("Content-Encoding"); coding != "" && coding != "identity" {
		return nil
	}
	return &ErrorText{warnings: h.Values("Warning")}
}

func (r *ErrorText) Feed(piece []byte) {
	if r != nil {
		r.body = append(r.body, piece[:min(len(piece), maxErrorTextBytes-len(r.body))]...)
	}
}

var (
	markupPattern        = regexp.MustCompile(`(?s)<(?:style|script|!--).*?(?:</style>|</script>|-->)|<[^>]*>`)
	jsonStringPattern    = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
	uidPattern           = regexp.MustCompile(`[0-9]+(?:\.[0-9]+){3,}`)
	warningPrefixPattern = regexp.MustCompile(`^[0-9]{3} \S+ ?`)
	whitespacePattern    = regexp.MustCompile(`\s+`)
	maxRedactedLength    = 300
)

// extractSentences returns the texts that people wrote: of more words than one, as numbers, tags and
// identifiers are not.
func (r *ErrorText) extractSentences() string {
	if r == nil {
		return ""
	}
	var candidates []string
	for _, warning := range r.warnings {
		candidates = append(candidates, warningPrefixPattern.ReplaceAllString(warning, ""))
	}
	text := strings.TrimSpace(string(r.body))
	if strings.HasPrefix(text, "{") || strings.HasPrefix(text, "[") {
		for _, value := range jsonStringPattern.FindAllString(text, -1) {
			var plain string
			_ = json.Unmarshal([]byte(value), &plain)
			candidates = append(candidates, plain)
		}
	} else {
		candidates = append(candidates, strings.Split(markupPattern.ReplaceAllString(text, "\n"), "\n")...)
	}
	var sentences []string
	for _, candidate := range candidates {
		candidate = strings.Trim(whitespacePattern.ReplaceAllString(candidate, " "), ` "`)
		if strings.Contains(candidate, " ") && !slices.Contains(sentences, candidate) {
			sentences = append(sentences, candidate)
		}
	}
	return strings.Join(sentences, "; ")
}

// Redacted returns the sentences for people who may see patients: without UIDs, and without what
// was sent.
func (r *ErrorText) Redacted(secrets []string) string {
	return provider.NewScrubber(secrets...).Clean(uidPattern.ReplaceAllString(r.extractSentences(), "(UID)"), maxRedactedLength)
}

// knownPhrases is a constant: what archives, and proxies in front of them, write in lower case, and
// what it means. Only this is for everybody.
var knownPhrases = []struct {
	phrase string
	*problem.Trouble
}{
	{"header or cookie too large", problemsByStatus[http.StatusRequestHeaderFieldsTooLarge]},
	{"header field exceeds", problemsByStatus[http.StatusRequestHeaderFieldsTooLarge]},
	{"already exists", studyProblem("an instance already exists in the archive", hintDuplicate)},
	{"quota", archiveProblem("a quota of the archive is exceeded", "free some space there, or raise the quota")},
	{"no space left", problemsByStatus[http.StatusInsufficientStorage]},
	{"disk full", problemsByStatus[http.StatusInsufficientStorage]},
}

// explanation returns what a phrase means, nil where there is none.
func (r *ErrorText) explanation() *problem.Trouble {
	text := strings.ToLower(r.extractSentences())
	for _, p := range knownPhrases {
		if strings.Contains(text, p.phrase) {
			return p.Trouble
		}
	}
	return nil
}

// minSecretLength is the length from which a configured header's value is taken for a
// secret. Shorter ones are in every text.
const minSecretLength = 4

func (u *upstream) headerSecrets() (values []string) {
	for _, v := range u.Headers {
		if len(v) >= minSecretLength {
			values = append(values, v)
		}
	}
	return values
}
