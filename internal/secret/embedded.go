package secret

import (
	"regexp"
	"strconv"
)

// HiddenValue replaces, in a message, a quoted value for which MayEmbedPassword is true.
const HiddenValue = "(not shown, because it may contain a password)"

var (
	// loginPattern matches user:password@host, with or without a scheme. People paste passwords without
	// escaping them, so any character may come before the at sign.
	loginPattern = regexp.MustCompile(`(?s):.*@|@.*:\d`)
	// noLoginPattern matches the values that have a colon and an at sign for another reason: an AWS resource
	// name, a Windows path, and an HTTP URL whose host comes before the at sign.
	noLoginPattern = regexp.MustCompile(`^(arn:|[A-Za-z]:[\\/]|https?://[\w.-]+(:\d+)?/[^:]*@)`)
	// passwordFieldPattern matches the secret fields of connection strings and queries, and the password
	// options of redis-cli.
	passwordFieldPattern = regexp.MustCompile(`(?i)(password|passwd|\bpass|\bpwd|\bauth|secret|accountkey|accesskey)\s*=|\s(-a|--pass)\s`)
	// jsonFieldPattern matches the secret fields of a JSON object, also if their quotes are escaped.
	jsonFieldPattern = regexp.MustCompile(`(?is)\{.*(password|secret|keys?|(session|admin|refresh_)token|authorization|headers)\\*["']\s*:`)
	// quotedPattern matches the result of strconv.Quote.
	quotedPattern = regexp.MustCompile(`"(?:[^"\\\n]|\\.)*"`)
)

// MayEmbedPassword reports whether a value looks like a URL with a login, or like a connection string or JSON
// with a password. Hosting platforms hand out such values, and people enter them in settings that are not secret.
func MayEmbedPassword(value string) bool {
	hasLogin := loginPattern.MatchString(value) && !noLoginPattern.MatchString(value)
	return hasLogin || passwordFieldPattern.MatchString(value) || jsonFieldPattern.MatchString(value)
}

// RedactIfEmbedded returns Redacted if the value may embed a password, and otherwise the value.
func RedactIfEmbedded(value string) string {
	if MayEmbedPassword(value) {
		return Redacted
	}
	return value
}

// HideQuotedPasswords returns a message in which HiddenValue replaces each quoted value that may embed a
// password. It hides the whole value, because the end of an unescaped password cannot be found.
func HideQuotedPasswords(message string) string {
	return quotedPattern.ReplaceAllStringFunc(message, func(quoted string) string {
		if value, err := strconv.Unquote(quoted); err == nil && MayEmbedPassword(value) {
			return HiddenValue
		}
		return quoted
	})
}
