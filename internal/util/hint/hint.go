// Package hint holds advice for the operator as data. Its text is made last, so that no code has to read it.
package hint

import (
	"errors"
	"strings"
)

// Placeholders for words that depend on the caller. [Hint.With] fills one in; the others get their default.
const (
	Endpoint   = "{endpoint}"    // the setting that holds the token endpoint
	Secret     = "{secret}"      // the place in which an operator stores the client secret
	Retry      = "{retry}"       // what follows a passing failure
	ArchiveCA  = "{archive CA}"  // the setting that holds the CA of the archive
	ProviderCA = "{provider CA}" // the same for the identity provider
)

var defaults = strings.NewReplacer(Endpoint, "TokenEndpoint", Secret, "the file named by ClientSecretFile", Retry, "retrying automatically",
	ArchiveCA, "VerifySSL", ProviderCA, "TokenVerifySSL")

// Hint says what is wrong and what to do. The zero Hint says nothing.
type Hint struct {
	Code        string // identifies a predefined hint, also to other instances; empty for other hints
	IsForGoogle bool   // package google keeps such a hint, and replaces a general one
	cause, fix  string
}

// New returns a hint. Both parts may contain placeholders, and fix may be empty.
func New(cause, fix string) Hint { return Hint{cause: cause, fix: fix} }

// Parts returns the text of the cause and of the fix.
func (h Hint) Parts() (cause, fix string) { return defaults.Replace(h.cause), defaults.Replace(h.fix) }

// String returns the hint as one line.
func (h Hint) String() string { return defaults.Replace(join(h.cause, h.fix)) }

// Has reports whether a placeholder is still to be filled in.
func (h Hint) Has(placeholder string) bool { return strings.Contains(h.cause+h.fix, placeholder) }

// With fills in a placeholder. A hint that changes loses its code, which stands for the general text.
func (h Hint) With(placeholder, words string) Hint {
	if !h.Has(placeholder) {
		return h
	}
	return New(strings.ReplaceAll(h.cause, placeholder, words), strings.ReplaceAll(h.fix, placeholder, words))
}

// WithStep adds a step to the fix. The result has no code.
func (h Hint) WithStep(step string) Hint { return New(h.cause, join(h.fix, step)) }

// After puts an introduction before the cause. The result has no code.
func (h Hint) After(introduction string) Hint { return New(introduction+h.cause, h.fix) }

// WithSuffix appends a remark to the fix.
func (h Hint) WithSuffix(remark string) Hint {
	h.fix += remark
	return h
}

func join(first, second string) string {
	if first == "" || second == "" {
		return first + second
	}
	return first + "; " + second
}

// carrier is the target with which Of asks the errors of a chain for their hint.
type carrier struct{ hint Hint }

func (c carrier) Error() string { return c.hint.String() }

// Of returns the first hint in the chain of err, or the zero Hint. The errors of the public packages keep
// theirs private, and hand it over in their method As.
func Of(err error) Hint {
	c, _ := errors.AsType[carrier](err)
	return c.hint
}

// As is the body of the method As of an error whose hint is h.
func (h Hint) As(target any) bool {
	c, ok := target.(*carrier)
	if !ok || h == (Hint{}) {
		return false
	}
	c.hint = h
	return true
}

// ClueRealmAudience is the code of the hint that Keycloak does not accept an assertion's audience.
const ClueRealmAudience = "KCJWAUD"

// EndsEarly is the advice if a server repeatedly rejects tokens before they expire.
const EndsEarly = "the identity provider seems to allow only one valid token per client, and another program requests tokens with this ClientId: " +
	"let all instances share tokens (CacheBackend gossip or redis), or give each program its own ClientId"
