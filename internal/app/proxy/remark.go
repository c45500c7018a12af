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

// remark is what an archive says beside a status: its Warning fields, and how its text begins.
// The text may name a patient.
type remark struct {
	warnings []string
	text     []byte
}

// maxRemark is more than the reason of a failure takes. Of an answer that lists thousands of
// instances only the first ones are listened to.
const maxRemark = 8 << 10

// remarkIn returns a remark for an answer, nil where it is not written in plain text.
func remarkIn(h http.Header) *remark {
	if coding := h.Get("Content-Encoding"); coding != "" && coding != "identity" {
		return nil
	}
	return &remark{warnings: h.Values("Warning")}
}

func (r *remark) hear(piece []byte) {
	if r != nil {
		r.text = append(r.text, piece[:min(len(piece), maxRemark-len(r.text))]...)
	}
}

var (
	markup    = regexp.MustCompile(`(?s)<(?:style|script|!--).*?(?:</style>|</script>|-->)|<[^>]*>`)
	quoted    = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
	uid       = regexp.MustCompile(`[0-9]+(?:\.[0-9]+){3,}`)
	warnCode  = regexp.MustCompile(`^[0-9]{3} \S+ ?`)
	spaces    = regexp.MustCompile(`\s+`)
	maxSpoken = 300
)

// sentences returns the texts that people wrote: of more words than one, as numbers, tags and
// identifiers are not.
func (r *remark) sentences() string {
	if r == nil {
		return ""
	}
	var said []string
	for _, warning := range r.warnings {
		said = append(said, warnCode.ReplaceAllString(warning, ""))
	}
	text := strings.TrimSpace(string(r.text))
	if strings.HasPrefix(text, "{") || strings.HasPrefix(text, "[") {
		for _, value := range quoted.FindAllString(text, -1) {
			var plain string
			_ = json.Unmarshal([]byte(value), &plain)
			said = append(said, plain)
		}
	} else {
		said = append(said, strings.Split(markup.ReplaceAllString(text, "\n"), "\n")...)
	}
	var whole []string
	for _, one := range said {
		one = strings.Trim(spaces.ReplaceAllString(one, " "), ` "`)
		if strings.Contains(one, " ") && !slices.Contains(whole, one) {
			whole = append(whole, one)
		}
	}
	return strings.Join(whole, "; ")
}

// words returns the sentences for people who may see patients: without UIDs, and without what
// was sent.
func (r *remark) words(secrets []string) string {
	return provider.NewScrubber(secrets...).Clean(uid.ReplaceAllString(r.sentences(), "(UID)"), maxSpoken)
}

// phrases is a constant: what archives, and proxies in front of them, write in lower case, and
// what it means. Only this is for everybody.
var phrases = []struct {
	says string
	*problem.Trouble
}{
	{"header or cookie too large", answers[http.StatusRequestHeaderFieldsTooLarge]},
	{"header field exceeds", answers[http.StatusRequestHeaderFieldsTooLarge]},
	{"already exists", aboutImages("an instance already exists in the archive", hintDuplicate)},
	{"quota", because("a quota of the archive is exceeded", "free some space there, or raise the quota")},
	{"no space left", answers[http.StatusInsufficientStorage]},
	{"disk full", answers[http.StatusInsufficientStorage]},
}

// known returns what a phrase means, nil where there is none.
func (r *remark) known() *problem.Trouble {
	text := strings.ToLower(r.sentences())
	for _, p := range phrases {
		if strings.Contains(text, p.says) {
			return p.Trouble
		}
	}
	return nil
}

// minSecret is the length from which a configured header's value is taken for a
// secret. Shorter ones are in every text.
const minSecret = 4

func (u *upstream) secrets() (values []string) {
	for _, v := range u.Headers {
		if len(v) >= minSecret {
			values = append(values, v)
		}
	}
	return values
}
