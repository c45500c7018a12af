package tokens

import (
	"net/http"
	"testing"

	"go.uber.org/goleak"

	"orthanc-oauth/internal/testkit/testenv"
)

// idleClosingRunner closes the idle connections of the tests before goleak checks for leaks.
type idleClosingRunner struct{ *testing.M }

func (r idleClosingRunner) Run() int {
	defer http.DefaultTransport.(*http.Transport).CloseIdleConnections()
	return r.M.Run()
}

func TestMain(m *testing.M) {
	testenv.ClearEnvironment()
	testenv.TuneForVirtualTime()
	goleak.VerifyTestMain(idleClosingRunner{m})
}
