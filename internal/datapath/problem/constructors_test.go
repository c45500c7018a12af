package problem

import (
	"testing"

	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens"
	"orthanc-oauth/tokens/provider"
)

func TestTokenProblems_AlwaysHaveAdvice(t *testing.T) {
	for code := range codeInfos {
		for _, cause := range []string{"", "a cause without advice"} {
			for _, p := range []*Problem{
				FromTokenError("pacs", &tokens.Error{Code: provider.Code(code), Err: new(provider.Error).WithHint(hint.New(cause, ""))}),
				FromTokenStatus(tokens.SourceStatus{LastError: provider.Code(code), Err: new(provider.Error).WithHint(hint.New(cause, ""))}),
			} {
				if p.Remedy().Advice == "" || p.Cause != cause {
					t.Errorf("%s with the hint %q: cause %q, advice %q", code, cause, p.Cause, p.Remedy().Advice)
				}
			}
		}
	}
}
