package httpauth

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
)

// IsSecure reports whether a caller has come by HTTPS, to here or to the proxy in front,
// which knows better. Only then may a cookie for it be Secure.
func IsSecure(r *http.Request) bool {
	if scheme, _, _ := strings.Cut(r.Header.Get("X-Forwarded-Proto"), ","); scheme != "" {
		return strings.EqualFold(strings.TrimSpace(scheme), "https")
	}
	return r.TLS != nil
}

// Address returns where a request comes from, without the port; "" where the host of this
// process does not say.
func Address(r *http.Request) string {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		return ""
	}
	return host
}

type userKey struct{}

// maxUserNameLen bounds a user's name in a log.
const maxUserNameLen = 64

// WithUser returns a request with the name of the user who has sent it, as the host of
// this process has it.
func WithUser(r *http.Request, name string) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), userKey{}, fmt.Sprintf("%.*s", maxUserNameLen, name)))
}

// User returns the name that WithUser has noted, or "".
func User(r *http.Request) string {
	name, _ := r.Context().Value(userKey{}).(string)
	return name
}
