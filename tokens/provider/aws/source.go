package aws

import (
	"context"
	"fmt"
	"os"
	"time"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens/provider"
)

// Source obtains AWS sessions. It implements tokens.Provider, and is safe for concurrent use.
type Source struct {
	kind      string
	principal string
	fetch     func(context.Context) (provider.Response, error)
	probe     func(context.Context) error // nil if the source uses no network
}

// sessionResponse wraps a session in a token response.
func sessionResponse(s awsSession, lifetime time.Duration, assumed bool) provider.Response {
	return provider.Response{AccessToken: s.packAsToken(), Scheme: Scheme, Lifetime: lifetime, Assumed: assumed}
}

// Fetch obtains a session. On failure it returns a *provider.Error.
func (s *Source) Fetch(ctx context.Context) (provider.Response, error) { return s.fetch(ctx) }

// Probe checks that the service that issues sessions is reachable, without requesting a session.
func (s *Source) Probe(ctx context.Context) error {
	if s.probe == nil {
		return nil
	}
	return s.probe(ctx)
}

// Principal returns the access key or the role that the sessions belong to, which is the same on
// every machine. It is empty if the principal depends on the machine. Such sessions must not be
// shared, because two machines with the same configuration may have different principals.
func (s *Source) Principal() string { return s.principal }

// String implements fmt.Stringer.
func (s *Source) String() string { return "AWS sessions by " + s.kind }

// configError returns the error for a local configuration problem. It binds only this instance,
// because another instance may be configured correctly.
func configError(cause, fix string, err error) *provider.Error {
	return (&provider.Error{Code: provider.CodeConfigInvalid, Reach: provider.Unreachable, RetryAfter: configErrorRetryAfter, Err: err}).WithHint(hint.New(cause, fix))
}

// configErrorRetryAfter is the backoff after a failure that only a configuration change can fix.
const configErrorRetryAfter = 30 * time.Second

// maxFileSize is far more than the size of any token file or profile file.
const maxFileSize = 1 << 20

// readFile reads a file of at most limit bytes. It accepts only regular files, because reading a
// pipe would block until a writer appears.
func readFile(name string, limit int64) ([]byte, error) {
	if info, err := os.Stat(name); err != nil {
		return nil, err
	} else if !info.Mode().IsRegular() || info.Size() > limit {
		return nil, fmt.Errorf("%s is not a regular file of at most %d bytes; check the path", name, limit)
	}
	return os.ReadFile(name)
}
