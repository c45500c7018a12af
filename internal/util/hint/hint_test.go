package hint

import (
	"os"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

func TestMain(m *testing.M) {
	testenv.ClearEnvironment()
	os.Exit(m.Run())
}

func TestParts_DoNotDependOnPunctuation(t *testing.T) {
	if cause, fix := New("a; b", "c; d").WithStep("e").Parts(); cause != "a; b" || fix != "c; d; e" {
		t.Errorf("got %q and %q", cause, fix)
	}
}

// Another instance would make the general text from the code, and name a setting that is not in use.
func TestWith_DropsTheCodeOnlyIfTheTextChanges(t *testing.T) {
	h := New("not found", "check "+Endpoint)
	h.Code = "ABCDEFG"
	if got := h.With(Secret, "a file"); got != h || got.String() != "not found; check TokenEndpoint" {
		t.Errorf("got %q with the code %q", got, got.Code)
	}
	if got := h.With(Endpoint, "Issuer"); got.Code != "" || got.String() != "not found; check Issuer" {
		t.Errorf("got %q with the code %q", got, got.Code)
	}
}
