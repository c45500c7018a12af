package wizard

import (
	"slices"
	"testing"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

func failureWithHint(h hint.Hint) *TestFailure {
	cause := &provider.Error{Code: provider.CodeUnavailable, Status: 503}
	return TokenFailure("pacs", &tokens.Error{Code: cause.Code, Err: &backend.Refusal{Err: cause.WithHint(h)}})
}

func TestTokenFailure_PromisesNoRetry(t *testing.T) {
	f := failureWithHint(hint.New("it is busy", hint.Retry))
	if f.Reason != "the token request failed: status 503 (AUTH-003)" || !slices.Equal(f.Advice, []string{"it is busy; try again in a minute"}) {
		t.Errorf("%+v", f)
	}
}

func TestAdviseRealmURLFlag_GoesByTheCodeOfTheHint(t *testing.T) {
	for code, steps := range map[string]int{hint.ClueRealmAudience: 2, "KCCLOCK": 1} {
		h := hint.New("any cause", "any fix")
		h.Code = code
		f := failureWithHint(h)
		if f.adviseRealmURLFlag(); len(f.Advice) != steps {
			t.Errorf("%s: %q", code, f.Advice)
		}
	}
}
