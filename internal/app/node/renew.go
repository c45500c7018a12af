package node

import (
	"context"

	"orthanc-oauth/internal/ops/diagnosis"
)

// renewToken obtains a new token for a server. If that fails, the current token stays in use.
func (n *Node) renewToken(ctx context.Context, name string) (diagnosis.TestResult, error) {
	s, err := n.findServer(name)
	if err != nil {
		return diagnosis.TestResult{}, err
	}
	t, repeated, err := s.source.Renew(ctx)
	result := s.testResult(t)
	if repeated {
		result.Note = "the identity provider returned the same token again, so it stays in use"
	}
	return result, err
}
