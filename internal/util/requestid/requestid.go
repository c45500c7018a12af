// Package requestid provides the id that correlates one transfer with everything that it causes:
// log lines, the token request on this instance or at a peer, and the record of its failure. A
// token request that no transfer has caused gets an id of its own.
//
// It imports only the standard library, so that every package may use it.
package requestid

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"regexp"
	"strings"
)

// Header is the request header that carries an id.
const Header = "X-Request-Id"

// ID identifies one transfer. A generated ID is formatted only on demand, because most are never
// printed. The zero value means no ID.
type ID struct {
	supplied  string
	generated uint64
}

// These constants restrict the ids that callers supply. An id appears in logs, so it must not be a
// patient identifier. The restrictions exclude most of those: names and patient numbers are usually
// shorter than minLength, and UIDs contain dots.
const (
	minLength    = 16
	maxLength    = 64
	allowedChars = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
)

// Parse returns the id that a caller or a peer has supplied. It returns the zero ID if the text is
// not safe to log.
func Parse(text string) ID {
	if len(text) < minLength || len(text) > maxLength || strings.Trim(text, allowedChars) != "" {
		return ID{}
	}
	return ID{supplied: text}
}

// machineGeneratedPattern matches a UUID, a ULID with a present-day timestamp, or a trace id: 16 to
// 64 hexadecimal digits, in steps of eight.
var machineGeneratedPattern = regexp.MustCompile(`^(?i:[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|01[0-9a-hjkmnp-tv-z]{24}|([0-9a-f]{8}){2,8})$`)

// IsMachineGenerated reports whether an id has a form that a patient's name or number cannot have.
// Only such an id may be sent outside the hospital.
func IsMachineGenerated(text string) bool {
	return machineGeneratedPattern.MatchString(text) && strings.Trim(text, "0123456789") != ""
}

// ParseOrNew returns the id that a caller has supplied with its request. If that is missing or not
// safe to log, it returns a new id.
func ParseOrNew(supplied string) ID {
	if id := Parse(supplied); id != (ID{}) {
		return id
	}
	return ID{generated: rand.Uint64() | 0xa<<60} //nolint:gosec // An id is not a secret. The mask makes it start with a letter.
}

// String returns the text of the id, or "" for the zero ID.
func (id *ID) String() string {
	if id.generated != 0 {
		return fmt.Sprintf("%016x", id.generated)
	}
	return id.supplied
}

type contextKey struct{}

// NewContext returns a copy of ctx that carries id.
func NewContext(ctx context.Context, id *ID) context.Context {
	return context.WithValue(ctx, contextKey{}, id)
}

// FromContext returns the id that ctx carries, or "" if there is none.
func FromContext(ctx context.Context) string {
	if id, ok := ctx.Value(contextKey{}).(*ID); ok {
		return id.String()
	}
	return ""
}

// Inherit returns a copy of ctx that carries the id of caller. It is for shared work that one
// caller starts, but that must not be cancelled with that caller.
func Inherit(ctx, caller context.Context) context.Context {
	id, ok := caller.Value(contextKey{}).(*ID)
	if !ok {
		return ctx
	}
	idCopy := *id // id may point into a large struct, which must not be kept alive.
	return NewContext(ctx, &idCopy)
}

// Ensure returns ctx if it carries an id, and otherwise a copy with a new id. It is for work that
// no transfer has caused.
func Ensure(ctx context.Context) context.Context {
	if _, ok := ctx.Value(contextKey{}).(*ID); ok {
		return ctx
	}
	return NewContext(ctx, new(ParseOrNew("")))
}

// Logger returns a logger that adds the id in ctx to each line. If there is no id, it returns log.
func Logger(ctx context.Context, log *slog.Logger) *slog.Logger {
	if id := FromContext(ctx); id != "" {
		return log.With("request", id)
	}
	return log
}
