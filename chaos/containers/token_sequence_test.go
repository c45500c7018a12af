//go:build chaos

package containers

import (
	"slices"
	"testing"
	"time"
)

// tokenSequence follows the tokens that one node presents to the archive, to recognize requests that
// were overtaken. The ledger expects a node's requests in the order in which they were sent. Here,
// several clients use a node at once, and TCP can deliver a request seconds late after packet loss.
type tokenSequence struct {
	tokens []string      // in order of arrival; the last is the current one
	since  time.Duration // when the current token arrived
}

// add records that a request, which its client began at begun, arrived with token. It returns false
// and records nothing if the request was overtaken: it has an earlier token, and it began before the
// current token arrived.
func (s *tokenSequence) add(token string, begun, arrived time.Duration) bool {
	switch {
	case len(s.tokens) > 0 && token == s.tokens[len(s.tokens)-1]:
	case slices.Contains(s.tokens, token) && begun < s.since:
		return false
	default:
		s.tokens, s.since = append(s.tokens, token), arrived
	}
	return true
}

func TestTokenSequence_DropsOnlyOvertakenRequests(t *testing.T) {
	var s tokenSequence
	for _, request := range []struct {
		what, token    string
		begun, arrived time.Duration
		counts         bool
	}{
		{"the first request", "old", 1, 2, true},
		{"a retry with the replacement", "new", 3, 10, true},
		{"a request that was delayed", "old", 4, 11, false},
		{"a later request with the replacement", "new", 12, 13, true},
		{"a later request with the old token", "old", 11, 14, true},
		{"a slow request with a token not seen before", "newest", 5, 15, true},
	} {
		if got := s.add(request.token, request.begun, request.arrived); got != request.counts {
			t.Errorf("%s counts: %v, want %v", request.what, got, request.counts)
		}
	}
}
