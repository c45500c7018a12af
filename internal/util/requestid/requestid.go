// Package requestid names one transfer in everything that it causes: log lines, the
// request for its token, here or at a peer, and what is remembered of its failure. A
// request for a token that no transfer has caused has a name of its own.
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

// ID names one transfer. Its text is made when somebody wants it, as few do. The zero
// ID names none.
type ID struct {
	supplied  string
	generated uint64
}

// What an id may look like that somebody else has made. It gets into logs, so it must
// not be what callers identify patients by: names, numbers and UIDs are mostly shorter or
// have dots.
const (
	minLength    = 16
	maxLength    = 64
	allowedChars = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
)

// Given returns the id that somebody else has made, or none where it is not fit for a
// log.
func Given(text string) ID {
	if len(text) < minLength || len(text) > maxLength || strings.Trim(text, allowedChars) != "" {
		return ID{}
	}
	return ID{supplied: text}
}

// machineGeneratedPattern is a UUID, a ULID of these decades, or 16 to 64 hexadecimal digits in steps of
// eight, as trace ids are.
var machineGeneratedPattern = regexp.MustCompile(`^(?i:[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|01[0-9a-hjkmnp-tv-z]{24}|([0-9a-f]{8}){2,8})$`)

// IsMachineMade reports whether an id can be no name and no number of a patient: one that may
// leave the hospital.
func IsMachineMade(text string) bool {
	return machineGeneratedPattern.MatchString(text) && strings.Trim(text, "0123456789") != ""
}

// Of returns the id that a caller gave with its request, or a new one.
func Of(supplied string) ID {
	if id := Given(supplied); id != (ID{}) {
		return id
	}
	return ID{generated: rand.Uint64() | 0xa<<60} //nolint:gosec // a name and no secret, with a letter in front
}

// String returns the id as it is shown, "" for none.
func (id *ID) String() string {
	if id.generated != 0 {
		return fmt.Sprintf("%016x", id.generated)
	}
	return id.supplied
}

type contextKey struct{}

// With returns a context for what is done on behalf of the transfer.
func With(ctx context.Context, id *ID) context.Context {
	return context.WithValue(ctx, contextKey{}, id)
}

// From returns the id of the transfer on whose behalf ctx is, "" for none.
func From(ctx context.Context) string {
	if id, ok := ctx.Value(contextKey{}).(*ID); ok {
		return id.String()
	}
	return ""
}

// Keep returns ctx with the id of another: for work that a caller begins and others
// share, so that it does not end with the caller.
func Keep(ctx, caller context.Context) context.Context {
	id, ok := caller.Value(contextKey{}).(*ID)
	if !ok {
		return ctx
	}
	idCopy := *id // what id is a part of may be large
	return With(ctx, &idCopy)
}

// Ensure returns ctx, with a new id where it has none: for what no transfer has caused.
func Ensure(ctx context.Context) context.Context {
	if _, ok := ctx.Value(contextKey{}).(*ID); ok {
		return ctx
	}
	id := Of("")
	return With(ctx, &id)
}

// Log returns a log whose lines name the transfer, if there is one.
func Log(ctx context.Context, log *slog.Logger) *slog.Logger {
	if id := From(ctx); id != "" {
		return log.With("request", id)
	}
	return log
}
