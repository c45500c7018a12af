package phrase

import (
	"os"
	"testing"

	"orthanc-oauth/internal/testkit/testenv"
)

func TestMain(m *testing.M) {
	testenv.ClearEnvironment()
	os.Exit(m.Run())
}

// A command recognizes these phrases in the responses of older and newer instances.
func TestPhrases_ThatCrossVersionsNeverChange(t *testing.T) {
	for got, released := range map[string]string{
		DetailsFollow:  ". Details: ",
		Shared:         "shared",
		NoActionNeeded: "no action is needed",
		NoneWaitingFor: "No study is waiting for ",
		Verify:         " verify ",
		IsOffline:      "is offline",
		AreOffline:     "are offline",
		HasBeenOffline: "has been offline",
	} {
		if got != released {
			t.Errorf("got %q, but released versions use %q", got, released)
		}
	}
}
