package httpauth

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
)

// IsSecure reports whether the client used HTTPS. The X-Forwarded-Proto header of a reverse proxy
// takes precedence over the local connection. A cookie may be marked Secure only if IsSecure is
// true.
func IsSecure(r *http.Request) bool {
	if scheme, _, _ := strings.Cut(r.Header.Get("X-Forwarded-Proto"), ","); scheme != "" {
		return strings.EqualFold(strings.TrimSpace(scheme), "https")
	}
	return r.TLS != nil
}

// Address returns the remote address of a request without the port. It returns "" if the host
// process, such as Orthanc, does not provide the address.
func Address(r *http.Request) string {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		return ""
	}
	return host
}

type userKey struct{}

// maxUserNameLen limits the length of a user name in the log.
const maxUserNameLen = 64

// WithUser returns a copy of r that carries the name of the user who sent it, as reported by the
// host process.
func WithUser(r *http.Request, name string) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), userKey{}, fmt.Sprintf("%.*s", maxUserNameLen, name)))
}

// User returns the name that WithUser has stored, or "".
func User(r *http.Request) string {
	name, _ := r.Context().Value(userKey{}).(string)
	return name
}
