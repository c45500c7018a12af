package problem

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/backend"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/tokens"
)

// The caller gets the time until the next token request. The list of failures is read later, when
// that time would be wrong.
func TestDetail_LeavesOutTheTimeUntilTheNextAttempt(t *testing.T) {
	refusal := &backend.Refusal{Code: "AUTH-003", RetryAfter: 30 * time.Second, Err: errors.New("status 503")}
	p := FromTokenError("pacs", &tokens.Error{Code: "AUTH-003", RetryAfter: refusal.RetryAfter, Err: refusal})
	if !strings.HasSuffix(p.Error(), "status 503; next attempt in 30s") || !strings.HasSuffix(p.Detail(), "status 503") {
		t.Errorf("the error is %q, and the detail is %q", p.Error(), p.Detail())
	}
}

func TestRemedy_MentionsTheDoctorWhereTheAdviceOfACodeNamesIt(t *testing.T) {
	for _, code := range append(slices.Collect(maps.Keys(codeInfos)), "") {
		p := &Problem{Code: code}
		p.AddHint("try again")
		r := p.Remedy()
		if strings.Contains(r.Advice, "orthanc-oauth doctor") != (hint.Join(r.Mentions, "") == "orthanc-oauth doctor") {
			t.Errorf("%s: %q mentions %q", code, r.Advice, r.Mentions)
		}
	}
}
