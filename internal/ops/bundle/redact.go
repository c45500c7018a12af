package bundle

import (
	"bytes"
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"orthanc-oauth/internal/util/requestid"
	"orthanc-oauth/internal/util/sanitize"
)

// secretPatterns match credentials. The admin routes do not return any, but error text from a
// remote server could repeat them, and a bundle is read by outsiders.
var secretPatterns = []struct {
	pattern     *regexp.Regexp
	replacement string
}{
	{regexp.MustCompile(`://[^/\s"'@]*@`), "://[redacted]@"},
	{regexp.MustCompile(`eyJ[\w-]{8,}\.[\w-]+(\.[\w-]*)?`), "[redacted]"},
	{regexp.MustCompile(`(?i)\b(bearer|basic) +[\w.~+/=-]{12,}`), "$1 [redacted]"},
}

// userNameKey matches the settings and parameters whose value identifies a person.
var userNameKey = regexp.MustCompile(`(?i)(user(_?name)?|login_?hint)$`)

// redactFile removes secrets and the names of users and patients from a file of the bundle.
// That includes all error text written by an archive.
func redactFile(content []byte) []byte {
	var value any
	decoder := json.NewDecoder(bytes.NewReader(content))
	decoder.UseNumber()
	if json.Valid(content) && decoder.Decode(&value) == nil {
		redacted, _ := json.MarshalIndent(redactJSONValue("", value), "", "  ") // Decoded JSON can always be encoded.
		return []byte(sanitize.Lines(string(redacted) + "\n"))
	}
	lines := strings.Split(string(content), "\n")
	for i, line := range lines {
		lines[i] = redactString("", line)
	}
	return []byte(sanitize.Lines(strings.Join(lines, "\n")))
}

// redactJSONValue redacts a decoded JSON value recursively. The value was found under the key name.
func redactJSONValue(name string, value any) any {
	switch v := value.(type) {
	case map[string]any:
		for key, element := range v {
			if name == "rules" && key == "text" { // It repeats the patterns.
				element = "[redacted]"
			}
			v[key] = redactJSONValue(key, element)
		}
	case []any:
		for i, element := range v {
			v[i] = redactJSONValue(name, element)
		}
	case string:
		return redactString(name, v)
	}
	return value
}

// redactString redacts a string that was found under the JSON key name, or under "" outside JSON.
func redactString(name, text string) string {
	if userNameKey.MatchString(name) && text != "" || name == "said" || name == "study_id" || name == "request_id" && !requestid.IsMachineGenerated(text) {
		return "[redacted]"
	}
	if strings.EqualFold(name, "match") || strings.EqualFold(name, "exclude") { // A pattern may name a patient.
		tag, _, _ := strings.Cut(text, "=")
		return tag + "=[redacted]"
	}
	text = stripProviderText(text)
	for _, s := range secretPatterns {
		text = s.pattern.ReplaceAllString(text, s.replacement)
	}
	return text
}

var (
	// providerResponsePattern matches a provider's response inside an error message. The match ends
	// at this program's error code, or at the end of a truncated message.
	providerResponsePattern = regexp.MustCompile(`(?s)(token endpoint: status [0-9]{3}): (?:(.*)( \([A-Z]+-[0-9]{3}\))|(.*)$)`)

	// safePhrasePattern matches the parts of a response that cannot identify anyone: the error
	// codes of OAuth and Entra ID, and this program's own descriptions of an unusable response.
	safePhrasePattern = regexp.MustCompile(`\b(?:AADSTS[0-9]+|invalid_(?:client|scope|grant|request|target)|unauthorized_client|access_denied|unsupported_grant_type|` +
		`server_error|temporarily_unavailable|redirect, which is not followed|body is not a JSON object|no access_token)\b`)
)

// stripProviderText removes the provider's free text from the error messages in text, because
// providers may name their users. It has to read the messages, because stored failures do not
// mark that text in any other way.
func stripProviderText(text string) string {
	return providerResponsePattern.ReplaceAllStringFunc(text, func(whole string) string {
		parts := providerResponsePattern.FindStringSubmatch(whole)
		phrases := slices.Compact(safePhrasePattern.FindAllString(parts[2]+parts[4], -1))
		return strings.TrimSuffix(parts[1]+": "+strings.Join(phrases, ", "), ": ") + parts[3]
	})
}
