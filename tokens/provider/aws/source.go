package aws

import (
	"context"
	"fmt"
	"os"
	"time"

	"orthanc-oauth/tokens/provider"
)

// Source obtains sessions. It is a tokens.Provider, and safe for concurrent use.
type Source struct {
	kind      string
	principal string
	fetch     func(context.Context) (provider.Response, error)
	probe     func(context.Context) error // nil where there is nothing to be reached
}

// sessionResponse is a session as what a provider gives.
func sessionResponse(s awsSession, lifetime time.Duration, assumed bool) provider.Response {
	return provider.Response{AccessToken: s.packAsToken(), Scheme: Scheme, Lifetime: lifetime, Assumed: assumed}
}

// Fetch obtains a session. A failure is a *provider.Error.
func (s *Source) Fetch(ctx context.Context) (provider.Response, error) { return s.fetch(ctx) }

// Probe reaches what gives sessions, and asks for none.
func (s *Source) Probe(ctx context.Context) error {
	if s.probe == nil {
		return nil
	}
	return s.probe(ctx)
}

// Kind says where sessions come from, for status.
func (s *Source) Kind() string { return s.kind }

// Principal names who the sessions are of, the same on every machine: an access key or
// a role. It is empty where only this machine knows; such sessions are not to be shared,
// since equal configurations may be of different principals.
func (s *Source) Principal() string { return s.principal }

// String implements fmt.Stringer.
func (s *Source) String() string { return "AWS sessions by " + s.kind }

// configError is a failure of what is configured here, before anybody was asked. Another node
// may do better.
func configError(hint string, err error) *provider.Error {
	return &provider.Error{Code: provider.CodeConfigInvalid, Reach: provider.Unreachable, RetryAfter: configErrorRetryAfter, Hint: hint, Err: err}
}

// configErrorRetryAfter follows a failure that only a changed configuration cures.
const configErrorRetryAfter = 30 * time.Second

// maxFileSize is more than a token or a file of profiles has.
const maxFileSize = 1 << 20

// readFile reads a regular file: a pipe would wait for a writer.
func readFile(name string, limit int64) ([]byte, error) {
	if info, err := os.Stat(name); err != nil {
		return nil, err
	} else if !info.Mode().IsRegular() || info.Size() > limit {
		return nil, fmt.Errorf("%s is not a regular file of at most %d bytes", name, limit)
	}
	return os.ReadFile(name)
}
